use super::*;

const END: UnixMs = 1_000_000;

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

/// Returns the refusal, if there is one.
async fn redeem(invites: &Invites, secret: &[u8; 16], node: u8, now: UnixMs) -> Option<String> {
    let redeemed = invites.redeem(secret, (id(node), &format!("n{node}")), id(0), now).await;
    redeemed.err().map(|error| error.to_string())
}

#[tokio::test]
async fn an_invite_admits_its_number_of_machines_until_it_ends() {
    let invites = Invites(Records::in_memory());
    let limit = Limit { uses: 2, signer: id(0).to_string() };
    let (name, secret, _) = invites.create_for(false, Some(limit), END, 0).await.unwrap();
    for node in [1, 1, 2, 1] {
        assert_eq!(redeem(&invites, &secret, node, END - 1).await, None, "a machine may ask again");
    }
    assert_eq!(redeem(&invites, &secret, 3, 0).await.unwrap(), "the token has been used by n2, n1");
    assert!(matches!(invites.redeem(&secret, (id(1), "n1"), id(9), 0).await, Err(InviteError::Elsewhere(_))));
    assert!(redeem(&invites, &secret, 1, END).await.unwrap().contains("expired at 1970-01-01T00:16:40"));
    assert!(redeem(&invites, &[0; 16], 1, 0).await.unwrap().contains("did not issue"));
    invites.revoke(&name, 5).await.unwrap().unwrap();
    assert!(redeem(&invites, &secret, 1, 0).await.unwrap().contains("revoked"), "whatever the clock says");
}

#[tokio::test]
async fn invites_and_their_uses_are_bounded() {
    let invites = Invites(Records::in_memory());
    let (name, secret, _) = invites.create_for(false, None, END, 0).await.unwrap();
    for node in 1..=250 {
        assert_eq!(redeem(&invites, &secret, node, 0).await, None);
    }
    assert_eq!(invites.uses(&name).nodes.len(), USES_MAX);
    for _ in 1..INVITES_MAX {
        invites.create_for(false, None, 2 * END, 0).await.unwrap();
    }
    assert!(invites.create_for(false, None, END, 0).await.unwrap_err().to_string().contains("revoke one"));
    invites.create_for(false, None, UnixMs::MAX, END).await.expect("the expired one makes room");
    invites.create_for(false, None, UnixMs::MAX, 2 * END + KEEP_MS).await.unwrap();
    assert_eq!((invites.list().len(), invites.uses(&name).nodes.len()), (2, 0));
}

/// Later releases must read these.
#[test]
fn tokens_and_records_keep_their_formats() {
    const TOKEN: &str =
        "starling-invite-AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAgICAgICAgICAgICAgICAgEGYTo3MDAw";
    let token = InviteToken { cluster: id(1), secret: [2; 16], addresses: vec!["a:7000".to_owned()] };
    assert_eq!(token.to_string(), TOKEN);
    assert!(format!(" {}\r\n{}\n", &TOKEN[..40], &TOKEN[40..]).parse() == Ok(token));
    assert!((0..TOKEN.len()).all(|end| TOKEN[..end].parse::<InviteToken>().is_err()));
    let invite =
        r#"{"hash":"ab","expires_ms":9,"limit":{"uses":2,"signer":"n"},"is_revoked":false,"later":1}"#;
    assert_eq!(serde_json::from_str::<Invite>(invite).unwrap().limit.unwrap().uses, 2);
    assert_eq!(serde_json::from_str::<Uses>(r#"{"nodes":[["id","n1"]]}"#).unwrap().names(), ["n1"]);
}
