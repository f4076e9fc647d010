use std::{collections::VecDeque, pin::pin, task::Waker};

use parking_lot::Mutex;
use rand::{prelude::*, rngs::StdRng};

use super::*;

const PACKET_BYTES: usize = 1_452;
const PACKETS_MAX: usize = 64;

/// A port and the bytes of one packet.
type Packet = (u16, Vec<u8>);

/// A socket with the kernel's limits.
#[derive(Debug, Default)]
struct Kernel {
    /// The packets of each system call.
    calls: Mutex<Vec<Vec<Packet>>>,
    is_full: Mutex<bool>,
    waiting: Mutex<Option<Waker>>,
}

#[derive(Debug)]
struct Room(Arc<Kernel>);

impl UdpPoller for Room {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        *self.0.waiting.lock() = Some(context.waker().clone());
        if *self.0.is_full.lock() { Poll::Pending } else { Poll::Ready(Ok(())) }
    }
}

impl AsyncUdpSocket for Kernel {
    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        if *self.is_full.lock() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let packets = transmit.contents.chunks(transmit.segment_size.unwrap_or(usize::MAX));
        assert!(packets.len() <= PACKETS_MAX && transmit.contents.len() <= BYTES_MAX);
        self.calls
            .lock()
            .push(packets.map(|packet| (transmit.destination.port(), packet.to_vec())).collect());
        Ok(())
    }

    fn poll_recv(
        &self,
        _: &mut Context,
        _: &mut [IoSliceMut],
        _: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        Poll::Pending
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Room(self))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn max_transmit_segments(&self) -> usize {
        PACKETS_MAX
    }
}

/// A connection that offers its transmits as `quinn` does: two in a turn, and again if the socket is full.
fn connection(
    kernel: &Arc<Kernel>,
    transmits: Arc<Mutex<VecDeque<Vec<Packet>>>>,
) -> impl Future<Output = ()> {
    let socket = BatchingSocket(kernel.clone());
    let task = poll_fn(move |_| {
        let mut transmits = transmits.lock();
        for _ in 0..2 {
            let Some(packets) = transmits.front() else { break };
            let (port, first) = &packets[0];
            let transmit = Transmit {
                destination: ([127, 0, 0, 1], *port).into(),
                ecn: None,
                contents: &packets.iter().flat_map(|(_, bytes)| bytes).copied().collect::<Vec<_>>(),
                segment_size: (packets.len() > 1).then_some(first.len()),
                src_ip: None,
            };
            if socket.try_send(&transmit).is_err() {
                break;
            }
            transmits.pop_front();
        }
        Poll::Pending
    });
    with_batches(Box::pin(task), kernel.clone())
}

fn turn(connection: Pin<&mut impl Future>) {
    assert!(connection.poll(&mut Context::from_waker(Waker::noop())).is_pending());
}

#[test]
fn forty_ready_packets_take_one_system_call_and_ten_wait_for_no_others() {
    for (transmits, sent) in [(9, 40), (3, 30), (1, 10)] {
        let (kernel, ten) = (Arc::default(), vec![(1, vec![0; PACKET_BYTES]); 10]);
        turn(pin!(connection(&kernel, Arc::new(Mutex::new(vec![ten; transmits].into())))));
        assert_eq!(Vec::from_iter(kernel.calls.lock().iter().map(Vec::len)), [sent]);
    }
}

fn draw_transmit(random: &mut StdRng) -> Vec<Packet> {
    let port = *[1, 1, 1, 1, 2].choose(random).unwrap();
    let packet_bytes = *[100, 100, 1_200, PACKET_BYTES, PACKET_BYTES, PACKET_BYTES].choose(random).unwrap();
    let mut sizes = vec![packet_bytes; *[0, 1, 3, 9, 10, 10].choose(random).unwrap()];
    if sizes.is_empty() || random.random_bool(0.2) {
        sizes.push(random.random_range(1..packet_bytes));
    }
    sizes.into_iter().map(|bytes| (port, vec![random.random(); bytes])).collect()
}

#[test]
fn all_packets_leave_unchanged_and_in_order_and_only_a_full_socket_holds_any() {
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        let transmits: VecDeque<_> = (0..60).map(|_| draw_transmit(&mut random)).collect();
        let offered: Vec<_> = transmits.iter().flatten().cloned().collect();
        let (kernel, transmits) = (Arc::<Kernel>::default(), Arc::new(Mutex::new(transmits)));
        let mut connection = pin!(connection(&kernel, transmits.clone()));
        while kernel.calls.lock().concat() != offered {
            let is_full = random.random_bool(0.3);
            (*kernel.is_full.lock(), *kernel.waiting.lock()) = (is_full, None);
            turn(connection.as_mut());

            let sent = kernel.calls.lock().concat();
            assert!(offered.starts_with(&sent), "seed {seed}");
            let held = offered.len() - sent.len() - transmits.lock().iter().map(Vec::len).sum::<usize>();
            assert!(held == 0 || (is_full && kernel.waiting.lock().is_some()), "seed {seed}");
        }
    }
}
