//! The health-check sidecar, which withdraws the routes of an unresponsive node.
//!
//! BIRD and ExaBGP keep routes after their source dies, so a separate process feeds them and polls the node several
//! times a second. It withdraws everything at once if the connection is refused, or after [`Settings::silence_ms`]
//! without a valid response. ExaBGP or the service manager restarts the sidecar if it exits.
//!
//! A machine-wide pause stops both processes, so only time in which the sidecar was running counts as silence.

use std::{pin::pin, sync::Arc, time::Duration};

use starling_proto::settings::Section;
use starling_proto::traffic::Advert;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// The wait for a response is split into this many steps. A late step shows that the sidecar was paused, and at most
/// one step of that pause counts against the node.
const STEPS: u32 = 10;

starling_proto::settings! {
    /// The sidecars for BIRD and ExaBGP poll the node for its routes.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The sidecar polls at this interval.
        every_ms: u64 = millis(1..).default("50ms"),
        /// The sidecar withdraws all routes after this long without a good answer. Set it above the time that
        /// an overloaded node needs to answer, or that node's clients move to neighbours that are also busy.
        /// Time in which the whole machine is suspended does not count.
        silence_ms: u64 = millis(1..).default("2s"),
    }
    then Self::check;
}

impl Settings {
    fn check(&mut self, section: &Section<'_>) {
        let message = format!("{} is not longer than `every` ({})", self.silence_ms, self.every_ms);
        section.ensure(self.silence_ms > self.every_ms, "silence_ms", message);
    }
}

/// Why a poll failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoAnswer {
    /// Nothing listens at the node's address: its process has exited.
    #[error("the node is not listening: {0}")]
    Gone(String),
    /// Any other failure, which may be transient.
    #[error("{0}")]
    Missing(String),
}

/// Polls until `stop`. Publishes the node's routes when they change, and an empty list on timeout. Late responses are
/// ignored. Nothing is published before the first response or timeout, so consumers that await `adverts.changed()` do
/// not withdraw at startup.
pub async fn watch<F, A>(
    ask: F,
    settings: Settings,
    adverts: watch::Sender<Arc<Vec<Advert>>>,
    stop: CancellationToken,
) where
    F: Fn() -> A,
    A: Future<Output = Result<Vec<Advert>, NoAnswer>>,
{
    let every = Duration::from_millis(settings.every_ms.max(1));
    let silence = Duration::from_millis(settings.silence_ms);
    let mut detector = SilenceDetector::new(silence, Instant::now());
    loop {
        let asked = Instant::now();
        let answer = tokio::select! {
            answer = detector.listen(asked, ask()) => answer,
            () = stop.cancelled() => return,
            () = adverts.closed() => return,
        };
        match detector.on_message(answer, Instant::now()) {
            Some(PollResult::First(wanted)) => drop(adverts.send_replace(Arc::new(wanted))),
            Some(PollResult::Next(wanted)) => {
                adverts.send_if_modified(|now| {
                    let is_news = now.as_slice() != wanted.as_slice();
                    if is_news {
                        *now = Arc::new(wanted);
                    }
                    is_news
                });
            }
            Some(PollResult::Silence(why)) => {
                warn!("the node is silent, its routes are withdrawn: {why}");
                adverts.send_replace(Arc::default());
            }
            None => {}
        }
        let next = Instant::now().max(asked + every);
        tokio::select! {
            () = sleep_until(next) => detector.slept(next.elapsed()),
            () = stop.cancelled() => return,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum PollResult {
    /// The first response, which is published even if it has no routes.
    First(Vec<Advert>),
    Next(Vec<Advert>),
    /// The node has become unresponsive, for this reason.
    Silence(NoAnswer),
}

/// Distinguishes one failed poll from an unresponsive node.
struct SilenceDetector {
    silence: Duration,
    last_good: Instant,
    is_silent: bool,
    is_first: bool,
}

impl SilenceDetector {
    fn new(silence: Duration, now: Instant) -> Self {
        Self { silence, last_good: now, is_silent: false, is_first: true }
    }

    /// Returns the deadline for a poll sent at `asked`. An unresponsive node gets the usual timeout.
    fn until(&self, asked: Instant) -> Instant {
        if self.is_silent { asked + self.silence } else { self.last_good + self.silence }
    }

    /// Waits for a poll's response until its deadline.
    async fn listen(
        &mut self,
        asked: Instant,
        answer: impl Future<Output = Result<Vec<Advert>, NoAnswer>>,
    ) -> Result<Vec<Advert>, NoAnswer> {
        let mut answer = pin!(answer);
        loop {
            let step = self.until(asked).min(Instant::now() + self.silence / STEPS);
            let heard = timeout_at(step, &mut answer).await;
            self.slept(step.elapsed());
            match heard {
                Ok(answer) => return answer,
                Err(_) if Instant::now() >= self.until(asked) => {
                    return Err(NoAnswer::Missing("the request timed out".to_owned()));
                }
                Err(_) => {}
            }
        }
    }

    /// Discounts time in which the sidecar was paused.
    fn slept(&mut self, late: Duration) {
        self.last_good += late;
    }

    fn on_message(&mut self, answer: Result<Vec<Advert>, NoAnswer>, now: Instant) -> Option<PollResult> {
        match answer {
            Ok(wanted) => {
                self.last_good = now;
                if std::mem::take(&mut self.is_silent) {
                    info!("the node answers again");
                }
                let is_first = std::mem::take(&mut self.is_first);
                Some(if is_first { PollResult::First(wanted) } else { PollResult::Next(wanted) })
            }
            Err(why) if !self.is_silent && self.is_over(&why, now) => {
                (self.is_silent, self.is_first) = (true, false);
                Some(PollResult::Silence(why))
            }
            Err(_) => None,
        }
    }

    fn is_over(&self, why: &NoAnswer, now: Instant) -> bool {
        matches!(why, NoAnswer::Gone(_)) || now.duration_since(self.last_good) >= self.silence
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::sleep;
    use tokio_util::task::TaskTracker;

    use super::*;

    fn routes() -> Vec<Advert> {
        vec![Advert {
            prefix: "192.0.2.0/24".parse().unwrap(),
            attributes: Some(Default::default()),
            reason: String::new(),
        }]
    }

    fn missing() -> NoAnswer {
        NoAnswer::Missing("busy".to_owned())
    }

    fn gone() -> NoAnswer {
        NoAnswer::Gone("connection refused".to_owned())
    }

    /// Polls a fake node every 50 ms. `answers` gives the nth response, or `None` to time out. Returns the time in
    /// milliseconds and the route count of each change.
    fn changes_over(
        answers: impl Fn(usize) -> Option<Result<Vec<Advert>, NoAnswer>>,
        ms: u64,
    ) -> Vec<(u64, usize)> {
        let start = Instant::now();
        let mut detector = SilenceDetector::new(Duration::from_millis(300), start);
        let (mut now, mut said, mut log) = (start, Vec::new(), Vec::new());
        for n in 0.. {
            let asked = now;
            let answer = answers(n).unwrap_or_else(|| {
                now = detector.until(asked).max(asked);
                Err(missing())
            });
            let before = said.clone();
            let is_news = match detector.on_message(answer, now) {
                Some(PollResult::First(wanted)) => {
                    said = wanted;
                    true
                }
                Some(PollResult::Next(wanted)) => {
                    said = wanted;
                    said != before
                }
                Some(PollResult::Silence(_)) => {
                    said.clear();
                    true
                }
                None => false,
            };
            if is_news {
                log.push(((now - start).as_millis() as u64, said.len()));
            }
            now = now.max(asked + Duration::from_millis(50));
            if now - start >= Duration::from_millis(ms) {
                break;
            }
        }
        log
    }

    #[test]
    fn a_frozen_node_has_no_routes_after_the_silence() {
        // Good answers at 0, 50, 100 and 150 ms.
        assert_eq!(changes_over(|n| (n < 4).then(|| Ok(routes())), 2_000), [(0, 1), (450, 0)]);
    }

    #[test]
    fn a_dead_node_has_no_routes_at_once() {
        let said = changes_over(|n| Some(if n < 4 { Ok(routes()) } else { Err(gone()) }), 2_000);
        assert_eq!(said, [(0, 1), (200, 0)]);
    }

    #[test]
    fn a_node_that_never_responds_is_reported_too() {
        assert_eq!(changes_over(|_| Some(Err(missing())), 2_000), [(300, 0)]);
        assert_eq!(changes_over(|_| Some(Err(gone())), 2_000), [(0, 0)]);
    }

    /// The machine pauses for twice the timeout, both while awaiting a response and between polls.
    #[tokio::test]
    async fn a_node_is_not_blamed_for_a_sleep_of_all() {
        let stands_still = || std::thread::sleep(Duration::from_millis(600));
        let (adverts, told) = watch::channel::<Arc<Vec<Advert>>>(Arc::default());
        let (stop, number, seen) = (CancellationToken::new(), Cell::new(0), told.clone());
        let aside = TaskTracker::new();
        let ask = || {
            number.set(number.get() + 1);
            let (number, seen, stop, aside) = (number.get(), &seen, &stop, &aside);
            async move {
                assert_eq!(seen.borrow().len(), usize::from(number > 1), "before question {number}");
                match number {
                    3 => stands_still(),
                    // After the answer.
                    5 => drop(aside.spawn(async move {
                        sleep(Duration::from_millis(20)).await;
                        stands_still();
                    })),
                    8 => stop.cancel(),
                    _ => {}
                }
                // The answer of a node that has to wake up first.
                sleep(Duration::from_millis(1)).await;
                Ok(routes())
            }
        };
        watch(ask, Settings::default(), adverts, stop.clone()).await;
        assert_eq!((number.get(), told.borrow().len()), (8, 1));
    }

    #[test]
    fn one_answer_missing_is_no_silence() {
        let said = changes_over(|n| Some(if n % 4 == 3 { Err(missing()) } else { Ok(routes()) }), 5_000);
        assert_eq!(said, [(0, 1)]);
    }

    #[test]
    fn a_node_that_answers_again_has_its_routes_again() {
        let said = changes_over(|n| (!(4..6).contains(&n)).then(|| Ok(routes())), 3_000);
        assert_eq!(said.iter().map(|(_, routes)| *routes).collect::<Vec<_>>(), [1, 0, 1]);
    }
}
