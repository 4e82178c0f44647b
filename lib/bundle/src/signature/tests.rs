//! Tests of signing and verification, including interoperability with OpenSSL.

use std::{path::Path, process::Command};

use x509_cert::ext::pkix::{BasicConstraints, SubjectKeyIdentifier};
use x509_cert::{Certificate, der::Decode};

use super::*;

const DATA: &[u8] = b"DSIPOL and whatever follows\n\r\n\0binary";

fn openssl(directory: &Path, arguments: &str) -> Result<(), String> {
    let run = Command::new("openssl")
        .args(arguments.split_whitespace())
        .current_dir(directory)
        .output()
        .expect("openssl is installed (package openssl)");
    if run.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&run.stderr).into_owned())
    }
}

/// A directory with the signer's certificate in PEM, its key, and the test data to sign.
fn signer_directory(signer: &Signer) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let at = |name| directory.path().join(name);
    std::fs::write(at("data"), DATA).unwrap();
    std::fs::write(at("signer.der"), signer.certificate_der()).unwrap();
    std::fs::write(at("signer.key"), signer.key_pem()).unwrap();
    openssl(
        directory.path(),
        "x509 -inform DER -in signer.der -out signer.pem",
    )
    .unwrap();
    directory
}

#[test]
fn a_signature_verifies_here() {
    let signer = generate_signer("DSI policy signer").unwrap();
    let signature = sign_detached(&signer, DATA).unwrap();
    let by = verify_detached(signer.certificate_der(), DATA, &signature).unwrap();
    assert_eq!(by.subject, "CN=DSI policy signer");
    let reloaded = load_signer(signer.key_pem(), signer.certificate_der()).unwrap();
    let again = sign_detached(&reloaded, DATA).unwrap();
    verify_detached(signer.certificate_der(), DATA, &again).unwrap();
    assert!(!format!("{signer:?}").contains("PRIVATE"));
}

#[test]
fn the_certificate_is_one_that_the_kernel_takes() {
    use x509_cert::ext::pkix::KeyUsage;
    let signer = generate_signer("DSI policy signer").unwrap();
    let certificate = Certificate::from_der(signer.certificate_der())
        .unwrap()
        .tbs_certificate;
    // rcgen cannot encode basic constraints as the kernel's parser requires, so they are omitted; see certificate.rs.
    assert!(certificate.get::<BasicConstraints>().unwrap().is_none());
    let (_, usage) = certificate.get::<KeyUsage>().unwrap().unwrap();
    assert!(usage.digital_signature() && !usage.key_cert_sign());
    let (critical, identifier) = certificate.get::<SubjectKeyIdentifier>().unwrap().unwrap();
    assert!(!critical && identifier.0.as_bytes().len() == 20);
}

#[test]
fn a_signature_verifies_with_openssl_and_a_changed_one_does_not() {
    let signer = generate_signer("DSI policy signer").unwrap();
    let directory = signer_directory(&signer);
    let at = |name| directory.path().join(name);
    std::fs::write(at("sig"), sign_detached(&signer, DATA).unwrap()).unwrap();
    let verify = "cms -verify -binary -inform DER -in sig -content data -certfile signer.pem -CAfile signer.pem \
                  -purpose any -out /dev/null";
    openssl(directory.path(), verify).unwrap();
    std::fs::write(at("data"), b"something else").unwrap();
    openssl(directory.path(), verify).unwrap_err();
}

#[test]
fn a_signature_by_openssl_verifies_here() {
    let signer = generate_signer("DSI policy signer").unwrap();
    let directory = signer_directory(&signer);
    let sign = "cms -sign -binary -noattr -md sha256 -outform DER -signer signer.pem -inkey signer.key -in data";
    for variant in ["-nocerts", "-nocerts -keyid"] {
        openssl(directory.path(), &format!("{sign} {variant} -out sig")).unwrap();
        let signature = std::fs::read(directory.path().join("sig")).unwrap();
        verify_detached(signer.certificate_der(), DATA, &signature)
            .unwrap_or_else(|e| panic!("{variant}: {e}"));
        let other =
            verify_detached(signer.certificate_der(), b"other data", &signature).unwrap_err();
        assert!(
            matches!(other, SignatureError::Bad { .. }),
            "{variant}: {other}"
        );
    }
}

#[test]
fn a_signer_made_by_openssl_can_sign_here() {
    let directory = tempfile::tempdir().unwrap();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=byhand -keyout k -out c \
                   -days 30";
    openssl(directory.path(), request).unwrap();
    openssl(directory.path(), "x509 -in c -outform DER -out c.der").unwrap();
    let key = std::fs::read_to_string(directory.path().join("k")).unwrap();
    let certificate = std::fs::read(directory.path().join("c.der")).unwrap();
    let signer = load_signer(&key, &certificate).unwrap();
    let signature = sign_detached(&signer, DATA).unwrap();
    verify_detached(&certificate, DATA, &signature).unwrap();
}

#[test]
fn missing_foreign_bad_and_malformed_are_told_apart() {
    let signer = generate_signer("ours").unwrap();
    let anchor = signer.certificate_der();
    let signature = sign_detached(&signer, DATA).unwrap();

    assert!(matches!(
        verify_detached(anchor, DATA, b""),
        Err(SignatureError::Missing)
    ));

    let outsider = generate_signer("theirs").unwrap();
    let foreign =
        verify_detached(anchor, DATA, &sign_detached(&outsider, DATA).unwrap()).unwrap_err();
    assert!(
        matches!(&foreign, SignatureError::Foreign { found, .. } if found.contains("CN=theirs")),
        "{foreign}"
    );

    // This signer has the same name but another key. The certificates' serial numbers tell the two apart.
    let impostor = generate_signer("ours").unwrap();
    let foreign =
        verify_detached(anchor, DATA, &sign_detached(&impostor, DATA).unwrap()).unwrap_err();
    assert!(matches!(foreign, SignatureError::Foreign { .. }));

    let mut flipped = DATA.to_vec();
    flipped[3] ^= 1;
    assert!(matches!(
        verify_detached(anchor, &flipped, &signature),
        Err(SignatureError::Bad { .. })
    ));

    let cut = &signature[..signature.len() - 1];
    assert!(matches!(
        verify_detached(anchor, DATA, cut),
        Err(SignatureError::Malformed(_))
    ));
    let junk = verify_detached(anchor, DATA, b"-----BEGIN CMS-----").unwrap_err();
    assert!(matches!(junk, SignatureError::Malformed(_)));

    assert!(matches!(
        verify_detached(b"no certificate", DATA, &signature),
        Err(SignatureError::Anchor(_))
    ));
}

#[test]
fn every_flipped_byte_of_a_signature_is_noticed() {
    let signer = generate_signer("ours").unwrap();
    let signature = sign_detached(&signer, DATA).unwrap();
    for position in 0..signature.len() {
        let mut changed = signature.clone();
        changed[position] ^= 0x01;
        assert!(
            verify_detached(signer.certificate_der(), DATA, &changed).is_err(),
            "byte {position}"
        );
    }
}

#[test]
fn forms_that_the_project_does_not_use_are_refused_with_the_fix() {
    let signer = generate_signer("ours").unwrap();
    let directory = signer_directory(&signer);
    let sign =
        "cms -sign -binary -outform DER -signer signer.pem -inkey signer.key -in data -out sig";
    for (variant, fix) in [
        ("-nocerts -md sha256", "-noattr"),
        ("-nocerts -md sha384 -noattr", "SHA-256"),
        ("-nocerts -noattr -nodetach", "detached"),
        ("-noattr -md sha256", "-nocerts"),
        ("-noattr -md sha256 -keyid", "-nocerts"),
    ] {
        openssl(directory.path(), &format!("{sign} {variant}")).unwrap();
        let signature = std::fs::read(directory.path().join("sig")).unwrap();
        let error = verify_detached(signer.certificate_der(), DATA, &signature)
            .unwrap_err()
            .to_string();
        assert!(error.contains(fix), "{variant}: {error}");
    }
}

#[test]
fn a_key_that_is_not_the_certificates_is_refused() {
    let (ours, theirs) = (
        generate_signer("ours").unwrap(),
        generate_signer("theirs").unwrap(),
    );
    let error = load_signer(ours.key_pem(), theirs.certificate_der()).unwrap_err();
    assert!(matches!(error, SignatureError::Key(_)));
    assert!(load_signer("no key", ours.certificate_der()).is_err());
}

proptest::proptest! {
    #[test]
    fn arbitrary_bytes_never_verify(junk in proptest::collection::vec(proptest::num::u8::ANY, 0..300), at in 0usize..300) {
        static SIGNER: std::sync::LazyLock<(Signer, Vec<u8>)> = std::sync::LazyLock::new(|| {
            let signer = generate_signer("ours").unwrap();
            let signature = sign_detached(&signer, DATA).unwrap();
            (signer, signature)
        });
        let (signer, good) = &*SIGNER;
        let anchor = signer.certificate_der();
        proptest::prop_assert!(verify_detached(anchor, DATA, &junk).is_err());
        // A prefix of a valid signature, followed by arbitrary bytes.
        let mut spliced = good[..at.min(good.len())].to_vec();
        spliced.extend(&junk);
        proptest::prop_assert!(spliced == *good || verify_detached(anchor, DATA, &spliced).is_err());
        let _ = verify_detached(&junk, DATA, good);
    }
}
