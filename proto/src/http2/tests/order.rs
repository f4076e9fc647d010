//! The order in which responses leave a session (RFC 9218).

use super::*;
use crate::sim::Rng;

/// A response, as the client expects it.
#[derive(Clone, Copy, Debug)]
struct Expected {
    id: u32,
    urgency: u64,
    is_incremental: bool,
    bytes_left: usize,
}

impl Expected {
    fn field(&self) -> String {
        format!("u={}{}", self.urgency, if self.is_incremental { ", i" } else { "" })
    }

    fn precedes(&self, other: &Self) -> bool {
        if self.urgency != other.urgency {
            return self.urgency < other.urgency;
        }
        !self.is_incremental && (other.is_incremental || self.id < other.id)
    }
}

impl Client {
    /// A client whose first request has used up the connection's window.
    fn without_window() -> Self {
        let mut client = Self::new();
        client.fetch(1, "u=0, i", 65_535);
        client.read(kind::DATA);
        client.session.release(1);
        client
    }

    fn fetch(&mut self, id: u32, priority: &str, bytes: usize) {
        assert!(self.get(id));
        self.session.prioritise(id, &[("priority", priority)].into_iter().collect());
        self.session.send_data(id, vec![0; bytes].into(), true).unwrap();
    }

    fn update(&mut self, id: u32, priority: &str) -> Result<Option<Request>, Code> {
        self.send(kind::PRIORITY_UPDATE, 0, 0, &[&id.to_be_bytes(), priority.as_bytes()].concat())
    }

    /// Opens the connection's window, and returns stream and length of the DATA frames that follow.
    fn take(&mut self, bytes: u32) -> Vec<(u32, usize)> {
        self.send(kind::WINDOW_UPDATE, 0, 0, &bytes.to_be_bytes()).unwrap();
        self.read(kind::DATA).iter().map(|(id, payload)| (*id, payload.len())).collect()
    }
}

/// The pages are too small for any response to starve.
#[test]
fn no_frame_of_a_generated_page_overtakes_a_response_that_precedes_it() {
    let mut contested_frames = 0;
    let mut updates = 0;
    for seed in 0..500 {
        let mut rng = Rng::new(seed);
        let mut client = Client::without_window();
        let mut ids = (3..19).step_by(2).peekable();
        let mut open: Vec<Expected> = Vec::new();
        while ids.peek().is_some() || !open.is_empty() {
            let urgency = 2 + rng.below(3);
            let is_incremental = rng.below(2) == 0;
            match rng.below(4) {
                0 | 1 => {
                    let Some(id) = ids.next() else { continue };
                    let bytes_left = 1 + rng.below(30_000) as usize;
                    let response = Expected { id, urgency, is_incremental, bytes_left };
                    client.fetch(id, &response.field(), bytes_left);
                    open.push(response);
                }
                _ if open.is_empty() => {}
                2 => {
                    let index = rng.below(open.len() as u64) as usize;
                    open[index] = Expected { urgency, is_incremental, ..open[index] };
                    client.update(open[index].id, &open[index].field()).unwrap();
                    updates += 1;
                }
                _ => {
                    let waiting_bytes: usize = open.iter().map(|response| response.bytes_left).sum();
                    let frames = client.take(1 + rng.below(waiting_bytes.min(40_000) as u64) as u32);
                    assert!(!frames.is_empty(), "seed {seed}: nothing is sent of {open:?}");
                    for (id, bytes) in frames {
                        let index = open.iter().position(|response| response.id == id).unwrap();
                        let overtaken = open.iter().find(|other| other.precedes(&open[index]));
                        assert!(overtaken.is_none(), "seed {seed}: {:?} overtook {overtaken:?}", open[index]);
                        contested_frames += usize::from(open.len() > 1);
                        open[index].bytes_left -= bytes;
                        open.retain(|response| response.bytes_left > 0);
                    }
                }
            }
        }
    }
    assert!(contested_frames > 3_000 && updates > 3_000, "{contested_frames} frames, {updates} updates");
}

#[test]
fn a_download_is_not_framed_before_the_transport_takes_it() {
    let mut client = Client::new();
    client.fetch(1, "u=6, i", 60_000);
    client.session.swap_output(&mut Output::default());
    client.fetch(3, "u=0", 20_000);
    assert_eq!(client.read(kind::DATA)[0].0, 3);
}

#[test]
fn an_update_may_precede_its_request() {
    let mut client = Client::without_window();
    client.update(5, "u=0").unwrap();
    client.fetch(3, "u=1", 100);
    client.fetch(5, "u=7", 100);
    assert_eq!(client.take(200), [(5, 100), (3, 100)]);
}

#[test]
fn chromium_raises_an_image_with_a_priority_frame() {
    let mut client = Client::without_window();
    client.fetch(3, "u=2, i", 100);
    client.fetch(5, "i", 100);
    client.send(kind::PRIORITY, 0, 5, &[0x80, 0, 0, 0, 219]).unwrap();
    assert_eq!(client.take(200), [(5, 100), (3, 100)]);
}

#[test]
fn an_urgent_response_without_a_window_holds_up_no_other() {
    let mut client = Client::without_window();
    client.fetch(3, "u=0", 70_000);
    client.fetch(5, "u=7", 100);
    assert_eq!(client.take(100_000).last(), Some(&(5, 100)));
    assert!(!client.session.has_output());
}

#[test]
fn a_malformed_update_ends_the_connection() {
    assert_eq!(Client::new().update(0, "u=1"), Err(Code::Protocol));
    assert_eq!(Client::new().update(2, "u=1"), Err(Code::Protocol));
    assert_eq!(Client::new().send(kind::PRIORITY_UPDATE, 0, 1, b"\0\0\0\x01"), Err(Code::Protocol));
    assert_eq!(Client::new().send(kind::PRIORITY_UPDATE, 0, 0, b"\0\0\x01"), Err(Code::FrameSize));
}
