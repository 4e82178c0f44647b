//! Tests of signature thresholds and of changes to the signers.

use dsi_api::v1::SignerChange;
use uuid::Uuid;

use super::*;
use crate::limits::MAX_SIGNATURE;
use crate::signature::{self, SignatureError, Signer, generate_signer, sign_detached};

const CLUSTER: Uuid = Uuid::from_u128(7);
const DATA: &[u8] = b"an image";

fn named(name: &str, signer: &Signer) -> NamedSigner {
    NamedSigner {
        name: name.into(),
        certificate_der: signer.certificate_der().to_vec(),
    }
}

fn sign(data: &[u8], by: &[&Signer]) -> Vec<u8> {
    by.iter()
        .flat_map(|signer| sign_detached(signer, data).unwrap())
        .collect()
}

fn change(
    signers: &Signers,
    needed: usize,
    list: &[(&str, &Signer)],
    by: &[&Signer],
) -> SignerChange {
    let list: Vec<_> = list.iter().map(|(name, s)| named(name, s)).collect();
    let set = signers.next(CLUSTER, needed, &list, None);
    let signature = sign(&set, by);
    SignerChange { set, signature }
}

fn three() -> [Signer; 3] {
    ["anna", "bert", "carl"].map(|name| generate_signer(name).unwrap())
}

fn two_of_three([a, b, c]: &[Signer; 3]) -> Signers {
    let mut signers = Signers::new(a.certificate_der().to_vec());
    let all = [("anna", a), ("bert", b), ("carl", c)];
    let change = change(&signers, 2, &all, &[a, b]);
    signers.change(CLUSTER, change).unwrap();
    signers
}

#[test]
fn as_many_signers_as_needed_and_each_counts_once() {
    let people = three();
    let [a, b, c] = &people;
    let signers = two_of_three(&people);
    assert_eq!((signers.version(), signers.needed()), (1, 2));
    for pair in [[a, b], [c, a], [c, b]] {
        let verified = signers.verify(DATA, &sign(DATA, &pair)).unwrap();
        assert_eq!((verified.signers_version, verified.by.len()), (1, 2));
    }
    for few in [&[a][..], &[a, a], &[c, c, c]] {
        let fault = signers.verify(DATA, &sign(DATA, few)).unwrap_err();
        assert!(
            matches!(fault, SignatureError::TooFew { needed: 2, .. }),
            "{fault}"
        );
    }
    let outsider = generate_signer("anna").unwrap();
    let fault = signers.verify(DATA, &sign(DATA, &[&outsider]));
    assert!(
        matches!(fault, Err(SignatureError::Foreign { .. })),
        "{fault:?}"
    );
    // The error names the valid signers, even if an unknown key has signed too.
    let fault = signers.verify(DATA, &sign(DATA, &[a, &outsider]));
    assert!(
        matches!(&fault, Err(SignatureError::TooFew { signed, .. }) if signed == &["anna"]),
        "{fault:?}"
    );
    let fault = signers.verify(DATA, &sign(b"else", &[a, b]));
    assert!(
        matches!(fault, Err(SignatureError::Bad { .. })),
        "{fault:?}"
    );
    assert!(matches!(
        signers.verify(DATA, b""),
        Err(SignatureError::Missing)
    ));
}

#[test]
fn only_the_signers_in_force_change_the_signers() {
    let people = three();
    let [a, b, c] = &people;
    let signers = two_of_three(&people);
    let without_anna = [("bert", b), ("carl", c)];
    let refused = |by: &[&Signer]| {
        let mut signers = signers.clone();
        let change = change(&signers, 1, &without_anna, by);
        signers.change(CLUSTER, change).unwrap_err()
    };
    let outsider = generate_signer("bert").unwrap();
    for by in [&[a][..], &[b], &[b, &outsider]] {
        let fault = refused(by);
        assert!(matches!(fault, SignersError::NotAuthorised(_)), "{fault}");
    }
    // The new signers must prove that they hold their keys.
    let mut locked_out = signers.clone();
    let only_outsider = change(&signers, 1, &[("dora", &outsider)], &[a, b]);
    let fault = locked_out.change(CLUSTER, only_outsider).unwrap_err();
    assert!(matches!(fault, SignersError::NotProven(_)), "{fault}");

    let mut changed = signers.clone();
    let revoke = change(&signers, 1, &without_anna, &[b, c]);
    changed.change(CLUSTER, revoke.clone()).unwrap();
    assert!(changed.verify(DATA, &sign(DATA, &[a])).is_err());
    changed.verify(DATA, &sign(DATA, &[b])).unwrap();
    // What a removed signer signed still verifies under the former set.
    let former = changed.verify_former(DATA, &sign(DATA, &[a])).unwrap();
    assert_eq!(former.signers_version, 0);
    // A signer change cannot be replayed: each must raise the signer set's version by exactly one.
    let again = changed.change(CLUSTER, revoke.clone()).unwrap_err();
    assert!(
        matches!(
            again,
            SignersError::NotNext {
                found: 2,
                newest: 2
            }
        ),
        "{again}"
    );
    let elsewhere = signers.clone().change(Uuid::nil(), revoke).unwrap_err();
    assert!(
        matches!(elsewhere, SignersError::ForeignCluster { .. }),
        "{elsewhere}"
    );

    let anchor = a.certificate_der().to_vec();
    let followed = Signers::follow(anchor, CLUSTER, changed.after(0).to_vec()).unwrap();
    assert_eq!(followed, changed);
    assert_eq!(changed.after(1).len(), 1);
    assert!(changed.after(9).is_empty());
}

#[test]
fn only_the_active_policy_stays_trusted_after_a_change() {
    let people = three();
    let [a, b, _] = &people;
    let mut signers = Signers::new(a.certificate_der().to_vec());
    let set = signers.next(CLUSTER, 1, &[named("bert", b)], Some(DATA));
    let signature = sign(&set, &[a, b]);
    signers
        .change(CLUSTER, SignerChange { set, signature })
        .unwrap();
    let verified = signers.verify(DATA, &sign(DATA, &[a])).unwrap();
    assert_eq!(verified.signers_version, 1);
    assert_eq!(verified.by[0].subject, "CN=anna");
    assert!(signers.verify(b"other", &sign(b"other", &[a])).is_err());
}

#[test]
fn certificates_that_are_for_something_else_are_refused() {
    let [a, ..] = &three();
    let signers = Signers::new(a.certificate_der().to_vec());
    let refused = |der: &[u8]| {
        let other = NamedSigner {
            name: "other".into(),
            certificate_der: der.to_vec(),
        };
        let set = signers.next(CLUSTER, 1, &[named("anna", a), other], None);
        let signature = sign(&set, &[a]);
        let mut signers = signers.clone();
        signers
            .change(CLUSTER, SignerChange { set, signature })
            .unwrap_err()
            .to_string()
    };
    let now = std::time::SystemTime::now();
    let authority = dsi_pki::Authority::create("x", CLUSTER, now).unwrap();
    assert!(refused(authority.certificate_der()).contains("a CA certificate"));
    let key = dsi_pki::PrivateKey::generate().unwrap();
    let anna = dsi_pki::Identity {
        cluster: CLUSTER,
        role: dsi_pki::Role::Administrator {
            name: "anna".into(),
        },
    };
    let client = authority.issue_client(&anna, &key, now).unwrap();
    assert!(refused(&client).contains("connections"));
    assert!(refused(b"rubbish").contains("signer `other`"));
    // The same certificate cannot be a second signer, nor can the same key in another certificate.
    assert!(refused(a.certificate_der()).contains("a unique signer"));
    let again = signature::certify_pem("again", a.key_pem()).unwrap();
    assert!(refused(again.certificate_der()).contains("same key"));
}

#[test]
fn certificates_that_a_kernel_may_refuse_are_refused() {
    use rcgen::{CertificateParams, CustomExtension, IsCa, Issuer, KeyPair, PKCS_ED25519};
    let [a, ..] = &three();
    let signers = Signers::new(a.certificate_der().to_vec());
    let taken = |der: &[u8], by: &Signer| {
        let other = NamedSigner {
            name: "other".into(),
            certificate_der: der.to_vec(),
        };
        let set = signers.next(CLUSTER, 1, &[named("anna", a), other], None);
        let signature = sign(&set, &[a, by]);
        let mut signers = signers.clone();
        signers.change(CLUSTER, SignerChange { set, signature })
    };
    let says = |der: &[u8], words: &str| {
        let fault = taken(der, a).unwrap_err().to_string();
        assert!(
            fault.contains(words) && fault.contains("dsictl signer create"),
            "{words}: {fault}"
        );
    };
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let params = |change: &dyn Fn(&mut CertificateParams)| {
        let mut params = CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        change(&mut params);
        params
    };
    let plain = params(&|_| ());
    let good = plain.self_signed(&key).unwrap();
    taken(good.der(), a).unwrap();

    let own = "signed by its own key";
    // A certificate issued by another signer's key could count as that signer, and no kernel supports Ed25519.
    let annas = KeyPair::from_pem(a.key_pem()).unwrap();
    let ed25519 = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    for issuer in [annas, ed25519] {
        let issuer = Issuer::new(plain.clone(), issuer);
        says(plain.signed_by(&key, &issuer).unwrap().der(), own);
    }
    let mut bad = good.der().to_vec();
    *bad.last_mut().unwrap() ^= 1;
    says(&bad, own);

    let spelled = params(&|params| params.is_ca = IsCa::ExplicitNoCa);
    says(
        spelled.self_signed(&key).unwrap().der(),
        "extensions other than",
    );
    let useless = params(&|params| {
        // A keyUsage extension with no bits set.
        let empty = CustomExtension::from_oid_content(&[2, 5, 29, 15], vec![3, 1, 0]);
        params.custom_extensions = vec![empty];
    });
    says(
        useless.self_signed(&key).unwrap().der(),
        "extensions other than",
    );
}

#[test]
fn more_signatures_than_a_kernel_takes_are_refused() {
    let [a, b, _] = &three();
    let mut signers = Signers::new(a.certificate_der().to_vec());
    let mut change = change(&signers, 1, &[("anna", a), ("bert", b)], &[a]);
    let good = change.clone();
    change.signature.resize(MAX_SIGNATURE + 1, 0);
    let fault = signers.change(CLUSTER, change).unwrap_err();
    assert!(
        matches!(fault, SignersError::SignatureTooLong { .. }),
        "{fault}"
    );
    signers.change(CLUSTER, good).unwrap();
}
