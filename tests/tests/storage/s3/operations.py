"""Single operations of the S3 API and their refusals, through boto3."""

import base64
import hashlib
import os
import unittest
from pathlib import Path

import boto3
import requests
from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.exceptions import ClientError

ENDPOINT, SITE = os.environ["ENDPOINT"], os.environ["SITE"]


def client(endpoint=ENDPOINT, **options):
    config = Config(signature_version="s3v4", retries={"total_max_attempts": 1})
    return boto3.client("s3", endpoint_url=endpoint, config=config, **options)


s3 = client()


def at(key, bucket="site"):
    return {"Bucket": bucket, "Key": key}


def read(key, bucket="site", **options):
    return s3.get_object(**at(key, bucket), **options)["Body"].read()


def sha256(data):
    return hashlib.sha256(data).hexdigest()


def begin(key, **options):
    return {**at(key), "UploadId": s3.create_multipart_upload(**at(key), **options)["UploadId"]}


def part(upload, number, body):
    return {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}


def complete(upload, *parts):
    return s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


def pages(operation, size, **options):
    return s3.get_paginator(operation).paginate(**options, PaginationConfig={"PageSize": size}).build_full_result()


class Case(unittest.TestCase):
    def refused(self, code, call, *arguments, **options):
        with self.assertRaises(ClientError) as caught:
            call(*arguments, **options)
        self.assertEqual(caught.exception.response["Error"]["Code"], code, caught.exception)
        return str(caught.exception)


class Objects(Case):
    def test_visitors_see_each_change_at_once(self):
        for body in [b"one", b"two"]:
            s3.put_object(**at("a page"), Body=body, ContentType="text/x-page", Metadata={"by": "me"})
            page = requests.get(f"{SITE}/a%20page")
            self.assertEqual((page.content, page.headers["content-type"]), (body, "text/x-page"))
            self.assertNotIn("x-amz-meta-by", page.headers)
        s3.delete_object(**at("a page"))
        self.assertEqual(requests.get(f"{SITE}/a%20page").status_code, 404)
        self.refused("NoSuchKey", read, "a page")

    def test_ranges_and_conditions(self):
        etag = s3.put_object(**at("digits"), Body=b"0123456789", IfNoneMatch="*")["ETag"]
        self.assertEqual(read("digits", Range="bytes=2-4", IfMatch=etag), b"234")
        self.assertEqual(read("digits", Range="bytes=-2"), b"89")
        self.refused("InvalidRange", read, "digits", Range="bytes=10-")
        self.refused("304", read, "digits", IfNoneMatch=etag)
        self.refused("PreconditionFailed", s3.put_object, **at("digits"), IfNoneMatch="*")
        s3.put_object(**at("digits"), Body=b"new", IfMatch=etag)
        self.refused("PreconditionFailed", read, "digits", IfMatch=etag)

    def test_listings_are_the_same_at_any_page_size(self):
        keys = ["l/", "l/ <&> ", "l/a", "l/a/1", "l/a/2", "l/a0", "l/b +%/1", "l/é"]
        for key in keys:
            s3.put_object(**at(key))
        for operation in ["list_objects", "list_objects_v2"]:
            for size in [1, 3, 1000]:
                flat = pages(operation, size, Bucket="site", Prefix="l/")
                self.assertEqual([entry["Key"] for entry in flat["Contents"]], keys)
                grouped = pages(operation, size, Bucket="site", Prefix="l/", Delimiter="/")
                self.assertEqual([entry["Prefix"] for entry in grouped["CommonPrefixes"]], ["l/a/", "l/b +%/"])
                self.assertEqual(len(grouped["Contents"]), 5)
        s3.delete_objects(Bucket="site", Delete={"Objects": [{"Key": key} for key in keys]})
        self.assertEqual(s3.list_objects_v2(Bucket="site", Prefix="l/")["KeyCount"], 0)

    def test_a_copy_keeps_or_replaces_metadata(self):
        s3.put_object(**at("source"), Body=b"bytes", Metadata={"v": "1"})
        for directive, version in [("COPY", "1"), ("REPLACE", "2")]:
            target = at("copy", "media")
            s3.copy_object(**target, CopySource=at("source"), MetadataDirective=directive, Metadata={"v": "2"})
            self.assertEqual(s3.head_object(**target)["Metadata"], {"v": version})
            self.assertEqual(read("copy", "media"), b"bytes")

    def test_multipart(self):
        upload, other = begin("parts", CacheControl="max-age=7"), begin("parts")
        ten, replaced, two = part(upload, 10, b"ten"), part(upload, 2, b"old"), part(upload, 2, b"two")
        self.assertEqual([entry["PartNumber"] for entry in pages("list_parts", 1, **upload)["Parts"]], [2, 10])
        self.assertEqual(len(pages("list_multipart_uploads", 1, Bucket="site")["Uploads"]), 2)
        self.refused("InvalidPartOrder", complete, upload, ten, two)
        self.refused("InvalidPart", complete, upload, replaced, ten)
        self.refused("NoSuchUpload", complete, {**upload, "Key": "another"}, two, ten)
        self.refused("NoSuchKey", read, "parts")
        md5 = hashlib.md5(hashlib.md5(b"two").digest() + hashlib.md5(b"ten").digest()).hexdigest()
        for _ in range(2):
            self.assertEqual(complete(upload, two, ten)["ETag"], f'"{md5}-2"')
        self.assertEqual(read("parts", Range="bytes=1-4"), b"wote")
        self.assertEqual(s3.head_object(**at("parts"))["CacheControl"], "max-age=7")
        s3.abort_multipart_upload(**other)
        self.refused("NoSuchUpload", part, other, 1, b"late")
        self.assertNotIn("Uploads", s3.list_multipart_uploads(Bucket="site"))

    def test_unsupported_requests_change_nothing(self):
        s3.put_object(**at("kept"), Body=b"kept")
        self.refused("NotImplemented", s3.put_object_acl, **at("kept"), ACL="private")
        self.refused("NotImplemented", s3.delete_object_tagging, **at("kept"))
        self.refused("NotImplemented", s3.put_object, **at("kept"), ServerSideEncryption="AES256")
        version = {"Objects": [{"Key": "kept", "VersionId": "1"}]}
        self.refused("NotImplemented", s3.delete_objects, Bucket="site", Delete=version)
        self.refused("KeyTooLongError", s3.put_object, **at("k" * 1025))
        self.refused("NoSuchBucket", s3.create_bucket, Bucket="pulled")
        self.assertEqual(read("kept"), b"kept")


class Integrity(Case):
    def test_checksums(self):
        body = b"123456789"
        for name, digest in {
            "ContentMD5": hashlib.md5(body).hexdigest(),
            "ChecksumCRC32": "cbf43926",
            "ChecksumCRC32C": "e3069283",
            "ChecksumCRC64NVME": "ae8b14860a799888",
            "ChecksumSHA1": hashlib.sha1(body).hexdigest(),
            "ChecksumSHA256": sha256(body),
        }.items():
            checksum = {name: base64.b64encode(bytes.fromhex(digest)).decode()}
            s3.put_object(**at("checked"), Body=body, **checksum)
            self.refused("BadDigest", s3.put_object, **at("checked"), Body=b"damaged", **checksum)
            self.assertEqual(read("checked"), body)

    def test_chunks_with_a_trailer_over_tls(self):
        secure = client(ENDPOINT.replace("http:", "https:"), verify=str(Path.home() / "cert.pem"))
        for body in [b"", os.urandom(2_500_000)]:
            self.assertIn("ChecksumCRC32", secure.put_object(**at("tls"), Body=body))
            self.assertEqual(read("tls"), body)
            self.assertNotIn("ContentEncoding", secure.head_object(**at("tls")))

    def signed(self, payload, headers):
        request = AWSRequest("PUT", f"{ENDPOINT}/site/signed", headers=headers)
        auth = S3SigV4Auth(boto3.Session().get_credentials(), "s3", "auto")
        auth.payload = lambda _: payload
        auth.add_auth(request)
        return auth, request, lambda body: requests.put(request.url, body, headers=dict(request.headers))

    def test_a_body_must_be_the_signed_one(self):
        _, _, send = self.signed(sha256(b"signed"), {})
        self.assertIn("XAmzContentSHA256Mismatch", send(b"another").text)

    def test_signed_chunks(self):
        """The SDK for Java sends these over plain HTTP."""
        headers = {"x-amz-decoded-content-length": "9", "x-amz-trailer": "x-amz-checksum-crc32"}
        auth, request, send = self.signed("STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER", headers)
        chain = [request.headers["Authorization"][-64:]]

        def sign(kind, *texts):
            lines = [f"AWS4-HMAC-SHA256-{kind}", request.context["timestamp"], auth.credential_scope(request), chain[-1]]
            chain.append(auth.signature("\n".join(lines + [sha256(text.encode()) for text in texts]), request))
            return chain[-1]

        chunks = [f"{len(text):x};chunk-signature={sign('PAYLOAD', '', text)}\r\n{text}" for text in ["1234", "56789", ""]]
        trailer = "x-amz-checksum-crc32:y/Q5Jg=="
        body = "\r\n".join(chunks) + trailer + "\r\nx-amz-trailer-signature:" + sign("TRAILER", trailer + "\n") + "\r\n\r\n"
        self.assertIn("SignatureDoesNotMatch", send(body.replace("\n1234", "\n4321")).text)
        self.assertIn("SignatureDoesNotMatch", send(body.replace("y/Q5", "AAAA")).text)
        for length in range(0, len(body) - 4, 7):
            self.assertIn(send(body[:length]).status_code, [400, 403], length)
        self.refused("NoSuchKey", read, "signed")
        send(body).raise_for_status()
        self.assertEqual(read("signed"), b"123456789")


class Access(Case):
    def test_a_token_needs_its_secret_scope_and_service(self):
        for name, secret, code in [
            ("nobody", "a-long-secret-of-deploy", "InvalidAccessKeyId"),
            ("deploy", "wrong", "SignatureDoesNotMatch"),
            ("operator", "a-long-secret-of-operator", "AccessDenied"),
        ]:
            other = client(aws_access_key_id=name, aws_secret_access_key=secret)
            self.refused(code, other.put_object, **at("x"))
            self.refused(code, other.get_object, **at("x"))
        self.refused("AccessDenied", s3.put_object, **at("x", "foreign"))
        self.refused("AccessDenied", s3.copy_object, **at("x"), CopySource=at("x", "foreign"))
        self.assertEqual([bucket["Name"] for bucket in s3.list_buckets()["Buckets"]], ["media", "site"])

    def test_fields_in_a_presigned_query_count(self):
        s3.put_object(**at("original"), Body=b"bytes")
        request = AWSRequest("PUT", f"{ENDPOINT}/site/hoisted?x-amz-copy-source=site%2Foriginal")
        S3SigV4QueryAuth(boto3.Session().get_credentials(), "s3", "auto").add_auth(request)
        requests.put(request.url).raise_for_status()
        self.assertEqual(read("hoisted"), b"bytes")

    def test_a_presigned_url_allows_one_operation_for_a_time(self):
        put = s3.generate_presigned_url("put_object", at("shared"))
        requests.put(put, b"hello").raise_for_status()
        self.assertEqual(requests.get(s3.generate_presigned_url("get_object", at("shared"))).content, b"hello")
        for response in [
            requests.delete(put),
            requests.put(put.replace("shared", "other")),
            requests.put(put, headers={"x-amz-copy-source": "site/shared"}),
            requests.get(s3.generate_presigned_url("get_object", at("shared"), ExpiresIn=0)),
        ]:
            self.assertEqual(response.status_code, 403, response.text)


class FullDisk(Case):
    def test_the_old_object_stays(self):
        s3.put_object(**at("film"), Body=b"old")
        message = self.refused("InsufficientStorage", s3.put_object, **at("film"), Body=os.urandom(30 << 20))
        self.assertIn("test-1", message)
        self.assertEqual(read("film"), b"old")


class Failover(Case):
    """The two halves run against different nodes."""

    def test_begin(self):
        part(begin("film"), 1, b"first,")

    def test_complete(self):
        upload = {**at("film"), "UploadId": s3.list_multipart_uploads(Bucket="site")["Uploads"][0]["UploadId"]}
        first = {"PartNumber": 1, "ETag": s3.list_parts(**upload)["Parts"][0]["ETag"]}
        answer = complete(upload, first, part(upload, 2, b"second"))
        self.assertEqual(answer["ResponseMetadata"]["HTTPHeaders"]["starling-copies"], "2")


unittest.main()
