//! Ambiguous requests are refused, close their connection, and never reach the origin (RFC 9112 sections 2 to 7 and
//! 11).
//!
//! These vectors need an origin or the default limits. The unit tests in `front::tests::malformed_heads` cover the heads
//! that never leave the front, and `http1_accepted` covers unusual but valid requests.

mod chunks;
mod framing;
mod request_line;
mod sizes;
mod vector;

use vector::play;

#[tokio::test]
async fn other_protocols_are_refused() {
    play("version", request_line::other_protocols()).await;
}

#[tokio::test]
async fn odd_request_lines_are_refused_or_forwarded_intact() {
    play("target", request_line::tolerated()).await;
}

#[tokio::test]
async fn a_transfer_coding_in_disguise_does_not_change_the_framing() {
    play("disguises", framing::disguises()).await;
}

#[tokio::test]
async fn chunk_sizes_are_hexadecimal_digits() {
    play("sizes", chunks::sizes()).await;
}

#[tokio::test]
async fn chunks_end_at_their_declared_size() {
    play("chunk-ends", chunks::ends()).await;
}

#[tokio::test]
async fn chunk_extensions_hide_nothing() {
    play("extensions", chunks::extensions()).await;
}

#[tokio::test]
async fn trailers_are_fields_and_no_more() {
    play("trailers", chunks::trailers()).await;
}

#[tokio::test]
async fn a_head_beyond_the_limits_is_refused() {
    play("oversize", sizes::oversize()).await;
}
