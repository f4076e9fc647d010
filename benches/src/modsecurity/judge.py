"""Passes requests to ModSecurity 3, and prints for each whether it blocks, which rules match, and its CPU time.

Usage: judge.py PARANOIA FILE... < requests. Each line is JSON, in which a character stands for one byte.
"""

import ctypes
import json
import re
import sys
import time
from ctypes import POINTER, byref, c_char_p, c_int, c_size_t, c_void_p

# The parts of modsecurity.conf-recommended that decide about a request, with its optional rule for `+json`.
CONFIGURATION = r"""
SecRuleEngine On
SecRequestBodyAccess On
SecRequestBodyLimit 13107200
SecAuditEngine Off
SecRule REQUEST_HEADERS:Content-Type "^(?:application(?:/soap\+|/)|text/)xml" "id:200000,phase:1,t:lowercase,pass,nolog,ctl:requestBodyProcessor=XML"
SecRule REQUEST_HEADERS:Content-Type "^application/json" "id:200001,phase:1,t:lowercase,pass,nolog,ctl:requestBodyProcessor=JSON"
SecRule REQUEST_HEADERS:Content-Type "^application/[a-z0-9.-]+[+]json" "id:200006,phase:1,t:lowercase,pass,nolog,ctl:requestBodyProcessor=JSON"
SecRule REQBODY_ERROR "!@eq 0" "id:200002,phase:2,log,deny,status:400"
SecRule MULTIPART_STRICT_ERROR "!@eq 0" "id:200003,phase:2,log,deny,status:400"
SecRule MULTIPART_UNMATCHED_BOUNDARY "@eq 1" "id:200004,phase:2,log,deny"
SecAction "id:900000,phase:1,pass,nolog,setvar:tx.paranoia_level=LEVEL,setvar:tx.blocking_paranoia_level=LEVEL"
"""


class Intervention(ctypes.Structure):
    _fields_ = [("status", c_int), ("pause", c_int), ("url", c_char_p), ("log", c_char_p), ("disruptive", c_int)]


library = ctypes.CDLL("libmodsecurity.so.3")


def function(name, result, *arguments):
    found = getattr(library, "msc_" + name)
    found.restype, found.argtypes = result, arguments
    return found


Log = ctypes.CFUNCTYPE(None, c_void_p, c_char_p)
new_transaction = function("new_transaction", c_void_p, c_void_p, c_void_p, c_void_p)
connection = function("process_connection", c_int, c_void_p, c_char_p, c_int, c_char_p, c_int)
uri = function("process_uri", c_int, c_void_p, c_char_p, c_char_p, c_char_p)
add_header = function("add_n_request_header", c_int, c_void_p, c_char_p, c_size_t, c_char_p, c_size_t)
process_headers = function("process_request_headers", c_int, c_void_p)
add_body = function("append_request_body", c_int, c_void_p, c_char_p, c_size_t)
process_body = function("process_request_body", c_int, c_void_p)
intervention = function("intervention", c_int, c_void_p, POINTER(Intervention))
clean_up = function("transaction_cleanup", None, c_void_p)

lines = []
log = Log(lambda _, line: lines.append(line))
engine = function("init", c_void_p)()
function("set_log_cb", None, c_void_p, Log)(engine, log)
rules, error = function("create_rules_set", c_void_p)(), c_char_p()
text = CONFIGURATION.replace("LEVEL", sys.argv[1]) + "".join(f"Include {path}\n" for path in sys.argv[2:])
if function("rules_add", c_int, c_void_p, c_char_p, POINTER(c_char_p))(rules, text.encode(), byref(error)) < 0:
    sys.exit(error.value.decode())


def is_blocked(transaction):
    answer = Intervention(status=200)
    if not intervention(transaction, byref(answer)):
        return False
    lines.append(answer.log or b"")
    return True


for line in sys.stdin:
    head, fields, body = json.loads(line)
    method, target, version, client, body = (text.encode("latin-1") for text in head + [body])
    fields = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in fields]
    lines.clear()
    start = time.thread_time_ns()
    transaction = new_transaction(engine, rules, None)
    connection(transaction, client, 40000, b"192.0.2.2", 80)
    uri(transaction, target, method, version)
    for name, value in fields:
        add_header(transaction, name, len(name), value, len(value))
    process_headers(transaction)
    blocked = is_blocked(transaction)
    if not blocked:
        add_body(transaction, body, len(body))
        process_body(transaction)
        blocked = is_blocked(transaction)
    clean_up(transaction)
    spent = time.thread_time_ns() - start
    print(json.dumps([blocked, [int(id) for id in re.findall(rb'\[id "(\d+)"\]', b"".join(lines))], spent]))
