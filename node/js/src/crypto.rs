//! The primitives behind `crypto.subtle`. Formats of keys and checks of arguments are in `web/`.

use std::num::NonZeroU32;

use aws_lc_rs::{
    aead, agreement, cipher, constant_time, digest,
    encoding::AsDer,
    error::Unspecified,
    hmac,
    key_wrap::{self, KeyWrap},
    pbkdf2, rand, rsa,
    signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, UnparsedPublicKey, VerificationAlgorithm},
};
use md5::{Digest, Md5};
use rquickjs::{Result, Value};

use crate::{arguments::Arguments, host::Pure};

/// As in Workers. The CPU limit cannot interrupt a derivation.
const ITERATIONS_MAX: u32 = 100_000;
/// The largest `N * r * p` of scrypt, as in Workers. Each unit takes up to 128 bytes.
const SCRYPT_COST_MAX: u64 = 1 << 20;
/// The largest `r * p * length`. Scrypt hashes `r * p` blocks again for each 32 bytes of its key.
const SCRYPT_OUTPUT_COST_MAX: u64 = 1 << 22;

type Outcome = std::result::Result<Vec<u8>, Unspecified>;

/// Most take the name of an algorithm, and then bytes. They return nothing if the operation fails.
pub const FUNCTIONS: &[(&str, Pure)] = &[
    ("random", |given| {
        let mut bytes = vec![0; given.get::<u32>(0)?.min(1 << 16) as usize];
        give(given, rand::fill(&mut bytes).map(|()| bytes))
    }),
    ("isEqual", |given| {
        given.give(constant_time::verify_slices_are_equal(&given.bytes(0)?, &given.bytes(1)?).is_ok())
    }),
    ("digest", |given| {
        let algorithm = match given.text(0)?.as_str() {
            "MD5" => return given.give_bytes(&Md5::digest(given.bytes(1)?)),
            "SHA-224" => &digest::SHA224,
            "SHA512-256" => &digest::SHA512_256,
            "SHA3-256" => &digest::SHA3_256,
            "SHA3-384" => &digest::SHA3_384,
            "SHA3-512" => &digest::SHA3_512,
            _ => hash(given)?.0.digest_algorithm(),
        };
        given.give_bytes(digest::digest(algorithm, &given.bytes(1)?).as_ref())
    }),
    ("hmac", |given| {
        given.give_bytes(
            hmac::sign(&hmac::Key::new(hash(given)?.0, &given.bytes(1)?), &given.bytes(2)?).as_ref(),
        )
    }),
    ("pbkdf2", |given| {
        let rounds = NonZeroU32::new(given.get(3)?).filter(|rounds| rounds.get() <= ITERATIONS_MAX);
        let rounds =
            rounds.ok_or_else(|| given.refuse(format!("PBKDF2 takes 1 to {ITERATIONS_MAX} iterations")))?;
        let mut key = vec![0; given.get::<u8>(4)?.into()];
        pbkdf2::derive(hash(given)?.1, rounds, &given.bytes(2)?, &given.bytes(1)?, &mut key);
        given.give_bytes(&key)
    }),
    ("scrypt", scrypt),
    ("aes", |given| {
        let [key, iv, data, extra] = [given.bytes(1)?, given.bytes(2)?, given.bytes(3)?, given.bytes(4)?];
        let encrypts = given.get(5)?;
        give(
            given,
            match given.text(0)?.as_str() {
                "AES-GCM" => aes_gcm(&key, &iv, data, &extra, encrypts),
                "AES-KW" => aes_wrap(&key, &data, encrypts),
                mode => aes_block(mode == "AES-CBC", &key, &iv, data, encrypts),
            },
        )
    }),
    ("sign", |given| {
        give(given, sign(&given.text(0)?, &given.bytes(1)?, &given.bytes(2)?).ok_or_else(|| unknown(given))?)
    }),
    ("verify", |given| {
        let key =
            UnparsedPublicKey::new(verifier(&given.text(0)?).ok_or_else(|| unknown(given))?, given.bytes(1)?);
        given.give(key.verify(&given.bytes(2)?, &given.bytes(3)?).is_ok())
    }),
    ("generate", |given| give(given, generate(&given.text(0)?).ok_or_else(|| unknown(given))?)),
    ("agree", |given| {
        let key = scalar(given)?;
        let peer = agreement::UnparsedPublicKey::new(key.algorithm(), given.bytes(2)?);
        give(given, agreement::agree(&key, peer, Unspecified, |shared| Ok(shared.to_vec())))
    }),
    ("oaep", |given| {
        let padding = match given.text(0)?.as_str() {
            "SHA-1" => &rsa::OAEP_SHA1_MGF1SHA1,
            "SHA-256" => &rsa::OAEP_SHA256_MGF1SHA256,
            "SHA-384" => &rsa::OAEP_SHA384_MGF1SHA384,
            _ => &rsa::OAEP_SHA512_MGF1SHA512,
        };
        give(given, oaep(padding, &given.bytes(1)?, &given.bytes(2)?, &given.bytes(3)?, given.get(4)?))
    }),
    ("publicOfScalar", |given| {
        give(given, scalar(given)?.compute_public_key().map(|point| point.as_ref().to_vec()))
    }),
    ("publicOfSeed", |given| {
        let pair = Ed25519KeyPair::from_seed_unchecked(&given.bytes(0)?).map_err(|_| Unspecified);
        give(given, pair.map(|pair| pair.public_key().as_ref().to_vec()))
    }),
];

fn give<'js>(given: &Arguments<'js>, outcome: Outcome) -> Result<Value<'js>> {
    outcome.map_or_else(|_| given.give(()), |bytes| given.give_bytes(&bytes))
}

fn unknown(given: &Arguments<'_>) -> rquickjs::Error {
    let message = format!("the algorithm {} is not supported", given.text(0).unwrap_or_default());
    rquickjs::Exception::throw_dom(&given.ctx, "NotSupportedError", &message)
}

fn hash(given: &Arguments<'_>) -> Result<(hmac::Algorithm, pbkdf2::Algorithm)> {
    Ok(match given.text(0)?.as_str() {
        "SHA-1" => (hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, pbkdf2::PBKDF2_HMAC_SHA1),
        "SHA-256" => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        "SHA-384" => (hmac::HMAC_SHA384, pbkdf2::PBKDF2_HMAC_SHA384),
        "SHA-512" => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        _ => return Err(unknown(given)),
    })
}

/// Takes a password, a salt, `N`, `r`, `p`, the length of the key, and the most bytes to use (RFC 7914).
fn scrypt<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    let password = given.bytes(0)?;
    let salt = given.bytes(1)?;
    let cost: u64 = given.get(2)?;
    let block_size: u64 = given.get(3)?;
    let parallelization: u64 = given.get(4)?;
    let key_bytes: u64 = given.get(5)?;
    let memory_bytes_max: usize = given.get(6)?;

    let blocks = block_size.saturating_mul(parallelization).max(1);
    if cost > SCRYPT_COST_MAX / blocks || key_bytes > SCRYPT_OUTPUT_COST_MAX / blocks {
        let limits = format!(
            "scrypt takes N * r * p up to {SCRYPT_COST_MAX}, and r * p * keylen up to {SCRYPT_OUTPUT_COST_MAX}"
        );
        return Err(rquickjs::Exception::throw_range(&given.ctx, &limits));
    }

    let mut key = vec![0; key_bytes as usize];
    // SAFETY: each pointer comes with the length of its vector, which outlives the call. The library checks the numbers.
    #[expect(unsafe_code, reason = "aws-lc-rs does not wrap scrypt")]
    let status = unsafe {
        aws_lc_sys::EVP_PBE_scrypt(
            password.as_ptr().cast(),
            password.len(),
            salt.as_ptr(),
            salt.len(),
            cost,
            block_size,
            parallelization,
            memory_bytes_max,
            key.as_mut_ptr(),
            key.len(),
        )
    };
    if status == 1 { given.give_bytes(&key) } else { given.give(()) }
}

/// Takes a curve and a private number.
fn scalar(given: &Arguments<'_>) -> Result<agreement::PrivateKey> {
    let curve = match given.text(0)?.as_str() {
        "P-256" => &agreement::ECDH_P256,
        "P-384" => &agreement::ECDH_P384,
        "P-521" => &agreement::ECDH_P521,
        _ => return Err(unknown(given)),
    };
    agreement::PrivateKey::from_private_key(curve, &given.bytes(1)?)
        .map_err(|_| rquickjs::Exception::throw_dom(&given.ctx, "DataError", "The key is invalid."))
}

/// The key is in SPKI to encrypt, and in PKCS #8 to decrypt.
fn oaep(
    padding: &'static rsa::OaepAlgorithm,
    key: &[u8],
    data: &[u8],
    label: &[u8],
    encrypts: bool,
) -> Outcome {
    // An encoded key is longer than its modulus.
    let (mut output, label) = (vec![0; key.len()], Some(label).filter(|label| !label.is_empty()));
    let written =
        match encrypts {
            true => rsa::OaepPublicEncryptingKey::new(rsa::PublicEncryptingKey::from_der(key)?)?.encrypt(
                padding,
                data,
                &mut output,
                label,
            )?,
            false => rsa::OaepPrivateDecryptingKey::new(rsa::PrivateDecryptingKey::from_pkcs8(key)?)?
                .decrypt(padding, data, &mut output, label)?,
        };
    Ok(written.to_vec())
}

fn aes_gcm(key: &[u8], iv: &[u8], mut data: Vec<u8>, extra: &[u8], encrypts: bool) -> Outcome {
    let algorithm = match key.len() {
        16 => &aead::AES_128_GCM,
        24 => &aead::AES_192_GCM,
        _ => &aead::AES_256_GCM,
    };
    let key = aead::LessSafeKey::new(aead::UnboundKey::new(algorithm, key)?);
    let (nonce, extra) = (aead::Nonce::try_assume_unique_for_key(iv)?, aead::Aad::from(extra));
    match encrypts {
        true => key.seal_in_place_append_tag(nonce, extra, &mut data).map(|()| data),
        false => key.open_in_place(nonce, extra, &mut data).map(|plain| plain.to_vec()),
    }
}

/// RFC 3394.
fn aes_wrap(key: &[u8], data: &[u8], wraps: bool) -> Outcome {
    if data.len() < 16 {
        return Err(Unspecified);
    }
    let key =
        key_wrap::AesKek::new(if key.len() == 16 { &key_wrap::AES_128 } else { &key_wrap::AES_256 }, key)?;
    let mut output = vec![0; data.len() + 8];
    Ok(if wraps { key.wrap(data, &mut output)? } else { key.unwrap(data, &mut output)? }.to_vec())
}

/// CBC, or else CTR.
fn aes_block(is_cbc: bool, key: &[u8], iv: &[u8], mut data: Vec<u8>, encrypts: bool) -> Outcome {
    let algorithm = match key.len() {
        16 => &cipher::AES_128,
        24 => &cipher::AES_192,
        _ => &cipher::AES_256,
    };
    let (key, iv) = (cipher::UnboundCipherKey::new(algorithm, key)?, iv.try_into()?);
    if is_cbc && !encrypts {
        let key = cipher::PaddedBlockDecryptingKey::cbc_pkcs7(key)?;
        return key.decrypt(&mut data, cipher::DecryptionContext::Iv128(iv)).map(|plain| plain.to_vec());
    }
    let context = cipher::EncryptionContext::Iv128(iv);
    match is_cbc {
        true => cipher::PaddedBlockEncryptingKey::cbc_pkcs7(key)?.less_safe_encrypt(&mut data, context)?,
        false => cipher::EncryptingKey::ctr(key)?.less_safe_encrypt(&mut data, context)?,
    };
    Ok(data)
}

fn curve(name: &str) -> Option<&'static signature::EcdsaSigningAlgorithm> {
    match name {
        "P-256 SHA-256" | "P-256" => Some(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        "P-384 SHA-384" | "P-384" => Some(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        "P-521 SHA-512" | "P-521" => Some(&signature::ECDSA_P521_SHA512_FIXED_SIGNING),
        _ => None,
    }
}

/// The key is in PKCS #8. There is no outcome for an unknown algorithm.
fn sign(name: &str, key: &[u8], data: &[u8]) -> Option<Outcome> {
    let random = rand::SystemRandom::new();
    if let Some(curve) = curve(name) {
        return Some((|| Ok(EcdsaKeyPair::from_pkcs8(curve, key)?.sign(&random, data)?.as_ref().to_vec()))());
    }
    let padding = match name {
        "Ed25519" => return Some((|| Ok(Ed25519KeyPair::from_pkcs8(key)?.sign(data).as_ref().to_vec()))()),
        "RSASSA-PKCS1-v1_5 SHA-256" => &signature::RSA_PKCS1_SHA256,
        "RSASSA-PKCS1-v1_5 SHA-384" => &signature::RSA_PKCS1_SHA384,
        "RSASSA-PKCS1-v1_5 SHA-512" => &signature::RSA_PKCS1_SHA512,
        "RSA-PSS SHA-256" => &signature::RSA_PSS_SHA256,
        "RSA-PSS SHA-384" => &signature::RSA_PSS_SHA384,
        "RSA-PSS SHA-512" => &signature::RSA_PSS_SHA512,
        _ => return None,
    };
    Some(rsa::KeyPair::from_pkcs8(key).map_err(|_| Unspecified).and_then(|pair| {
        let mut signature = vec![0; pair.public_modulus_len()];
        pair.sign(padding, &random, data, &mut signature).map(|()| signature)
    }))
}

fn verifier(name: &str) -> Option<&'static dyn VerificationAlgorithm> {
    Some(match name {
        "Ed25519" => &signature::ED25519,
        "RSASSA-PKCS1-v1_5 SHA-1" => &signature::RSA_PKCS1_1024_8192_SHA1_FOR_LEGACY_USE_ONLY,
        "RSASSA-PKCS1-v1_5 SHA-256" => &signature::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
        "RSASSA-PKCS1-v1_5 SHA-384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RSASSA-PKCS1-v1_5 SHA-512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "RSA-PSS SHA-256" => &signature::RSA_PSS_2048_8192_SHA256,
        "RSA-PSS SHA-384" => &signature::RSA_PSS_2048_8192_SHA384,
        "RSA-PSS SHA-512" => &signature::RSA_PSS_2048_8192_SHA512,
        name => &**curve(name)?,
    })
}

/// Returns a private key in PKCS #8.
fn generate(name: &str) -> Option<Outcome> {
    let size = match name {
        "RSA 2048" => rsa::KeySize::Rsa2048,
        "RSA 3072" => rsa::KeySize::Rsa3072,
        "RSA 4096" => rsa::KeySize::Rsa4096,
        "Ed25519" => return Some((|| Ok(Ed25519KeyPair::generate()?.to_pkcs8v1()?.as_ref().to_vec()))()),
        name => {
            let curve = curve(name)?;
            return Some((|| Ok(EcdsaKeyPair::generate(curve)?.to_pkcs8v1()?.as_ref().to_vec()))());
        }
    };
    Some((|| Ok(rsa::KeyPair::generate(size)?.as_der()?.as_ref().to_vec()))())
}
