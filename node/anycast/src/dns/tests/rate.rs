//! Limits of replies, and cookies that lift them.

use hickory_proto::rr::RecordType;

use super::*;

fn limited(slip: u32) -> Responder {
    let mut settings = settings();
    (settings.rate.replies_per_second, settings.rate.burst, settings.rate.slip) = (1, 3, slip);
    responder_of(&settings, &three())
}

#[test]
fn above_the_limit_a_client_over_udp_gets_tc_or_nothing_and_over_tcp_all() {
    let responder = limited(2);
    let query = Ask::new("www.cdn.example.", RecordType::A).bytes();
    let replies: Vec<Option<Vec<u8>>> = (0..7).map(|_| raw(&responder, &query, Transport::Udp)).collect();
    let kinds: Vec<&str> = replies
        .iter()
        .map(|reply| match reply.as_ref().map(|reply| Message::from_vec(reply).unwrap()) {
            None => "none",
            Some(message) if message.metadata.truncation && message.answers.is_empty() => "tc",
            Some(message) if message.answers.len() == 1 => "answer",
            Some(_) => "other",
        })
        .collect();
    assert_eq!(kinds, ["answer", "answer", "answer", "none", "tc", "none", "tc"]);
    assert!(replies[4].as_ref().unwrap().len() <= query.len(), "nothing is gained");
    assert!(raw(&responder, &query, Transport::Tcp).is_some());
    assert_eq!((responder.counters.rate_dropped.get(), responder.counters.rate_slipped.get()), (2, 2));
}

#[test]
fn errors_are_limited_too() {
    let responder = limited(1);
    let broken = Ask::a("www.cdn.example.").counts([0; 4]).bytes();
    let replies = (0..9).filter(|_| raw(&responder, &broken, Transport::Udp).is_some()).count();
    assert_eq!(replies, 3, "and without a question there is nothing to say TC to");
}

#[test]
fn above_the_limit_a_refusal_is_no_success() {
    let responder = limited(1);
    let update = Ask::a("www.cdn.example.").flags(5 << 11);
    for _ in 0..9 {
        assert_eq!(code(&ask(&responder, &update)), ResponseCode::NotImp);
    }
    assert_eq!(responder.counters.rate_slipped.get(), 6);
}

#[test]
fn a_client_that_shows_our_cookie_is_not_limited() {
    let responder = limited(0);
    let bare = Ask::a("www.cdn.example.").opt(1232, 0, &[(10, &[5; 8])]);
    let reply = raw(&responder, &bare.bytes(), Transport::Udp).unwrap();
    // The option is the last thing in the message: code, length, 8 octets of the client and 16 of ours.
    let cookie = &reply[reply.len() - 24..];
    assert_eq!((&cookie[..8], &reply[reply.len() - 28..][..4]), (&[5; 8][..], &[0, 10, 0, 24][..]));
    let shown = Ask::a("www.cdn.example.").opt(1232, 0, &[(10, cookie)]).bytes();
    assert!((0..99).all(|_| raw(&responder, &shown, Transport::Udp).is_some()));
    assert_eq!(responder.counters.cookies_valid.get(), 99);
    let mut forged = shown.clone();
    *forged.last_mut().unwrap() ^= 1;
    let replies = (0..9).filter(|_| raw(&responder, &forged, Transport::Udp).is_some()).count();
    assert_eq!(replies, 2, "what is left of the limit");
}

/// RFC 7873 section 5.4.
#[test]
fn a_cookie_is_given_and_judged_without_a_question() {
    let responder = responder();
    let asks = |cookie: &[u8]| {
        let bare = Ask { question: Vec::new(), ..Ask::a(".") };
        bare.counts([0; 4]).opt(1232, 0, &[(10, cookie)])
    };
    let reply = raw(&responder, &asks(&[5; 8]).bytes(), Transport::Udp).unwrap();
    let message = Message::from_vec(&reply).unwrap();
    assert_eq!((code(&message), message.queries.len()), (ResponseCode::NoError, 0));
    let given = reply[reply.len() - 24..].to_vec();
    assert_eq!(given[..8], [5; 8]);
    assert_eq!(code(&ask(&responder, &asks(&given))), ResponseCode::NoError);
    let mut forged = given.clone();
    forged[23] ^= 1;
    let refused = raw(&responder, &asks(&forged).bytes(), Transport::Udp).unwrap();
    assert_eq!(code(&Message::from_vec(&refused).unwrap()), ResponseCode::BADCOOKIE);
    assert_eq!(refused[refused.len() - 24..], given, "and a good one beside it");
    assert_eq!(responder.counters.badcookie.get(), 1);
    let without = responder_of(&Settings { cookies: false, ..settings() }, &three());
    assert_eq!(code(&ask(&without, &asks(&[5; 8]))), ResponseCode::FormErr);
    assert_eq!(code(&ask(&responder, &asks(&[5; 7]))), ResponseCode::FormErr, "that is no cookie");
}

#[test]
fn without_cookies_the_option_is_unknown() {
    let settings = Settings { cookies: false, ..settings() };
    let reply =
        ask(&responder_of(&settings, &three()), &Ask::a("www.cdn.example.").opt(1232, 0, &[(10, &[5; 8])]));
    assert!(reply.edns.unwrap().options().as_ref().is_empty());
}
