//! Known answers, which answers.mjs has taken from Node, and bad input.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::aes::{self, Gcm, Mode};
use crate::curve::{self, Curve};
use crate::rsa::{self, Padding, PrivateKey, PublicKey};
use crate::*;

const HASHES: [Hash; 6] = [
    Hash::Md5,
    Hash::Sha1,
    Hash::Sha224,
    Hash::Sha256,
    Hash::Sha384,
    Hash::Sha512,
];
const CURVES: [Curve; 5] = [
    Curve::P256,
    Curve::P384,
    Curve::P521,
    Curve::Ed25519,
    Curve::X25519,
];
const MEMORY: usize = 64 << 20;

static ANSWERS: LazyLock<BTreeMap<String, Vec<u8>>> = LazyLock::new(|| {
    let all: BTreeMap<String, String> = serde_json::from_str(include_str!("answers.json")).unwrap();
    let decode = |(name, text): (String, String)| (name, from_hex(&text));
    all.into_iter().map(decode).collect()
});

macro_rules! known {
    ($($name:tt)+) => {
        ANSWERS[&format!($($name)+)].as_slice()
    };
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

fn input(length: usize) -> Vec<u8> {
    let byte = |i: usize| (i * 7 + length).to_le_bytes()[0];
    (0..length).map(byte).collect()
}

fn damaged(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    *bytes.last_mut().unwrap() ^= 2;
    bytes
}

#[test]
fn hashes_and_derived_keys_are_those_of_node() {
    let data = input(300);
    for hash in HASHES {
        assert_eq!(digest(hash, &[], &data).unwrap(), known!("digest {hash:?}"));
        let state = absorb(hash, &absorb(hash, &[], &data[..7]).unwrap(), &data[7..199]).unwrap();
        let continued = digest(hash, &state, &data[199..]).unwrap();
        assert_eq!(continued, known!("digest {hash:?}"));
        let tag = hmac(hash, &input(200), &data).unwrap();
        assert_eq!(tag, known!("hmac {hash:?}"));
        let key = hkdf(hash, &input(20), &[], &input(5), 70).unwrap();
        assert_eq!(key, known!("hkdf {hash:?}"));
        let key = pbkdf2(hash, &input(9), &input(16), 1030, 70, &|| true).unwrap();
        assert_eq!(key, known!("pbkdf2 {hash:?}"));
    }
    for (n, r, p) in [(2, 1, 1), (1024, 8, 2), (16, 3, 5)] {
        let key = scrypt(&input(9), &input(16), Cost { n, r, p }, 40, MEMORY, &|| {
            true
        });
        assert_eq!(key.unwrap(), known!("scrypt {n} {r} {p}"));
    }
}

#[test]
fn a_derivation_stops_when_its_time_is_used_up() {
    let checks = Cell::new(0);
    let has_time = || checks.replace(checks.get() + 1) % 50 != 49;
    let key = pbkdf2(Hash::Sha256, b"a", b"b", u32::MAX, 32, &has_time);
    assert_eq!(key, Err(Error::OutOfTime));
    for (n, r, p) in [(1 << 15, 8, 2), (2, 1, 1 << 17)] {
        let key = scrypt(b"a", b"b", Cost { n, r, p }, 32, MEMORY, &has_time);
        assert_eq!(key, Err(Error::OutOfTime));
    }
}

#[test]
fn sizes_are_checked_before_any_work() {
    let never = || panic!("the work has begun");
    let derive = |n, r, p, length| scrypt(b"", b"", Cost { n, r, p }, length, MEMORY, &never);
    let (huge, most) = (vec![0; INPUT_BYTES_MAX + 1], u32::MAX);
    for result in [
        derive(1 << 16, 8, 1, 32),
        derive(1 << 31, most, most, 32),
        derive(2, 1, 1 << 18, 32),
        derive(2, 1, 1, usize::MAX),
        pbkdf2(Hash::Sha1, b"", b"", 1, usize::MAX, &never),
        hkdf(Hash::Sha1, b"", b"", b"", 255 * 20 + 1),
        digest(Hash::Md5, &[], &huge),
        hmac(Hash::Sha1, &huge, b""),
        aes::encrypt(&input(16), Mode::KeyWrap, input(KEY_BYTES_MAX + 8)),
    ] {
        assert!(matches!(result, Err(Error::TooLarge { .. })), "{result:?}");
    }
    for (n, r, p) in [(0, 1, 1), (1, 1, 1), (3, 1, 1), (2, 0, 1), (2, 1, 0)] {
        assert!(matches!(derive(n, r, p, 32), Err(Error::Invalid(_))));
    }
}

#[test]
fn each_mode_of_aes_is_that_of_node_and_detects_what_it_can() {
    let (ivs, associated_data) = ([12, 16, 1].map(input), &input(21));
    let gcm = |iv: usize, tag_length| {
        let iv = &ivs[iv];
        let gcm = Gcm {
            iv,
            associated_data,
            tag_length,
        };
        (format!("gcm {} {tag_length}", iv.len()), Mode::Gcm(gcm), 37)
    };
    let (iv, is_padded, offset) = (&ivs[1], true, 0);
    let modes = [
        ("cbc".into(), Mode::Cbc { iv, is_padded }, 37),
        (
            "ctr".into(),
            Mode::Ctr {
                iv: &[255; 16],
                offset,
            },
            37,
        ),
        ("wrap".into(), Mode::KeyWrap, 40),
        gcm(0, 16),
        gcm(0, 12),
        gcm(1, 16),
        gcm(2, 4),
    ];
    for size in [16, 24, 32] {
        for (name, mode, length) in &modes {
            let (key, sealed) = (input(size), known!("{name} {size}"));
            assert_eq!(aes::encrypt(&key, *mode, input(*length)).unwrap(), sealed);
            assert_eq!(aes::decrypt(&key, *mode, sealed.into()), Ok(input(*length)));
            let opened = aes::decrypt(&key, *mode, damaged(sealed));
            assert_eq!(opened == Err(Error::Undecryptable), name != "ctr", "{name}");
        }
    }
}

#[test]
fn a_part_of_a_message_continues_its_key_stream() {
    let (key, iv, data) = (input(32), &input(12), input(1500));
    let gcm = Gcm {
        iv,
        associated_data: &[],
        tag_length: 16,
    };
    let whole = aes::encrypt(&key, Mode::Gcm(gcm), data.clone()).unwrap();
    for offset in [0, 5, 16, 511, 1499] {
        let at = offset as usize;
        let part = aes::encrypt(&key, Mode::GcmPart { iv, offset }, data[at..].into());
        assert_eq!(part.unwrap(), whole[at..1500]);
    }
}

fn point(name: &str) -> Vec<u8> {
    match ANSWERS.get(&format!("{name} y")) {
        Some(y) => [&[4], known!("{name} x"), y].concat(),
        None => known!("{name} x").into(),
    }
}

#[test]
fn curves_agree_with_node() {
    for curve in CURVES {
        let (private, public) = (known!("{curve:?} d"), point(&format!("{curve:?}")));
        assert_eq!(curve::public_key(curve, private).unwrap(), public);
        if curve != Curve::Ed25519 {
            let secret = curve::agree(curve, private, &point(&format!("{curve:?} other")));
            assert_eq!(secret.unwrap(), known!("{curve:?} secret"));
        }
        if curve == Curve::X25519 {
            assert!(curve::agree(curve, private, &[0; 32]).is_err());
            continue;
        }
        let verify = |bytes: &[u8]| curve::verify(curve, Hash::Sha1, &public, &input(50), bytes);
        let theirs = known!("{curve:?} signature");
        let ours = curve::sign(curve, Hash::Sha1, private, &input(50)).unwrap();
        let verdicts = [theirs, &ours, &damaged(theirs), &theirs[1..]].map(verify);
        assert_eq!(verdicts, [true, true, false, false].map(Ok));
        if curve == Curve::Ed25519 {
            assert_eq!(ours, theirs);
            continue;
        }
        let compressed = [&[2 + public.last().unwrap() % 2], known!("{curve:?} x")].concat();
        assert_eq!(curve::check_point(curve, &compressed).unwrap(), public);
        assert!(curve::check_point(curve, &damaged(&public)).is_err());
    }
}

/// Replays depend on it. The ends of the signatures are those of the npm package @noble/curves.
#[test]
fn ecdsa_is_deterministic() {
    for (curve, size, hash, end) in [
        (
            Curve::P256,
            32,
            Hash::Sha1,
            "4ca10bf36db5f248a08f05ab2ac1d0f5",
        ),
        (
            Curve::P256,
            32,
            Hash::Sha512,
            "37d7e0423f52e6d8145cf30c46872f5e",
        ),
        (
            Curve::P384,
            48,
            Hash::Sha1,
            "06b14685aea3c0716cdfe1fa6473efd9",
        ),
        (
            Curve::P384,
            48,
            Hash::Sha512,
            "96eb9950bcb29c22fe3631b2a1e95305",
        ),
        (
            Curve::P521,
            66,
            Hash::Sha1,
            "4f98a6288b7e8c3108199a23a94c4336",
        ),
        (
            Curve::P521,
            66,
            Hash::Sha512,
            "4288a71c349b6a0becfa034b205e962d",
        ),
    ] {
        let signature = curve::sign(curve, hash, &vec![1; size], &input(50)).unwrap();
        assert!(signature.ends_with(&from_hex(end)), "{curve:?} {hash:?}");
    }
}

fn private_key([n, e, d, p, q, dp, dq, qi]: [&[u8]; 8]) -> PrivateKey<'_> {
    PrivateKey {
        public: PublicKey { n, e },
        d,
        p,
        q,
        dp,
        dq,
        qi,
    }
}

fn rsa_numbers(bits: usize) -> [&'static [u8]; 8] {
    ["n", "e", "d", "p", "q", "dp", "dq", "qi"].map(|name| known!("rsa {bits} {name}"))
}

#[test]
fn rsa_agrees_with_node() {
    let (data, label, sha256) = (input(50), input(3), Hash::Sha256);
    for (bits, hashes) in [(1024, &HASHES[..]), (2048, &[sha256])] {
        let key = private_key(rsa_numbers(bits));
        let verify = |hash, padding, signature: &[u8]| {
            rsa::verify(&key.public, hash, padding, &data, signature).unwrap()
        };
        for &hash in hashes {
            let signature = rsa::sign(&key, hash, None, &[], &data).unwrap();
            assert_eq!(signature, known!("rsa {bits} {hash:?}"));
            assert!(verify(hash, Padding::Pkcs1, &signature));
            assert!(!verify(hash, Padding::Pkcs1, &damaged(&signature)));
        }

        let pss = |salt, blinding| rsa::sign(&key, sha256, Some(salt), blinding, &data).unwrap();
        assert_eq!(pss(&[], b"a"), known!("rsa {bits} pss 0"));
        assert_eq!(pss(&[1; 32], b"a"), pss(&[1; 32], b"b"));
        assert_ne!(pss(&[1; 32], b"a"), pss(&[2; 32], b"a"));
        for signature in [known!("rsa {bits} pss 32"), &pss(&[1; 32], b"a")] {
            let lengths = [Some(32), None, Some(31), Some(u32::MAX)];
            let verdicts = lengths.map(|length| verify(sha256, Padding::Pss(length), signature));
            assert_eq!(verdicts, [true, true, false, false]);
        }

        let seal = |seed| rsa::encrypt(&key.public, sha256, &label, &[seed; 32], &data).unwrap();
        assert!(seal(1) == seal(1) && seal(1) != seal(2));
        for sealed in [known!("rsa {bits} oaep"), &seal(1)] {
            assert_eq!(
                rsa::decrypt(&key, sha256, &label, &[], sealed).unwrap(),
                data
            );
            let mislabelled = rsa::decrypt(&key, sha256, &[], &[], sealed);
            assert_eq!(mislabelled, Err(Error::Undecryptable));
        }
    }
}

/// A panic in a library would end a thread of the node.
#[test]
fn malformed_arguments_do_not_panic() {
    let lengths = [0, 1, 2, 8, 16, 32, 33, 48, 64, 65, 66, 128, 133, 256, 3000];
    let junk = lengths.map(|length| {
        [
            vec![0; length],
            vec![1; length],
            vec![255; length],
            input(length),
        ]
    });
    for bad in junk.as_flattened() {
        for hash in HASHES {
            let mut state = absorb(hash, &[], b"a").unwrap();
            xor(&mut state, bad);
            let _ = (digest(hash, bad, bad), digest(hash, &state, bad));
        }
        for curve in CURVES {
            let (private, public) = (known!("{curve:?} d"), &point(&format!("{curve:?}")));
            let _ = (
                curve::public_key(curve, bad),
                curve::check_point(curve, bad),
            );
            let _ = (
                curve::agree(curve, private, bad),
                curve::agree(curve, bad, public),
            );
            let _ = curve::sign(curve, Hash::Md5, bad, bad);
            let _ = [bad, public].map(|key| curve::verify(curve, Hash::Md5, key, bad, bad));
        }
        for iv in [bad, &input(16)] {
            let (offset, is_padded, tag_length) = (u32::MAX, true, bad.len());
            let gcm = Gcm {
                iv,
                associated_data: bad,
                tag_length,
            };
            for mode in [
                Mode::Cbc { iv, is_padded },
                Mode::Ctr { iv, offset },
                Mode::GcmPart { iv, offset },
                Mode::Gcm(gcm),
                Mode::KeyWrap,
            ] {
                let _ = aes::encrypt(iv, mode, bad.clone());
                let _ = aes::decrypt(&input(24), mode, bad.clone());
            }
        }
        // The last round changes only `dp`, which the library derives for itself.
        for wrong in 0..6 {
            let mut numbers = rsa_numbers(1024);
            numbers[wrong] = bad;
            let key = private_key(numbers);
            let _ = rsa::sign(&key, Hash::Sha256, None, bad, bad);
            let _ = rsa::sign(&key, Hash::Sha512, Some(bad), bad, bad);
            let _ = rsa::decrypt(&key, Hash::Sha512, bad, bad, bad);
            let _ = rsa::encrypt(&key.public, Hash::Sha512, bad, &[0; 64], bad);
            for padding in [Padding::Pkcs1, Padding::Pss(None), Padding::Pss(Some(64))] {
                let _ = rsa::verify(&key.public, Hash::Sha512, padding, bad, bad);
            }
        }
    }
}
