//! A runtime for `quinn` that decides how its tasks are polled.

use std::{fmt, io, net::UdpSocket, pin::Pin, sync::Arc, time::Instant};

use futures_util::{FutureExt, future::BoxFuture};
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};

/// What drives an endpoint or a connection.
pub type Task = BoxFuture<'static, ()>;

/// Tokio, which runs `wrap(task)` in the place of each task.
pub fn wrapping_tasks<F>(wrap: impl Fn(Task) -> F + Send + Sync + 'static) -> Arc<dyn Runtime>
where
    F: Future<Output = ()> + Send + 'static,
{
    Arc::new(Wrapping(Box::new(move |task| wrap(task).boxed())))
}

struct Wrapping(Box<dyn Fn(Task) -> Task + Send + Sync>);

impl fmt::Debug for Wrapping {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Wrapping")
    }
}

impl Runtime for Wrapping {
    fn spawn(&self, task: Task) {
        TokioRuntime.spawn(self.0(task));
    }

    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
