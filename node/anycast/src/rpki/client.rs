//! The session with a validator (RFC 8210 section 8).
//!
//! ROAs change only at an End of Data, so a transfer that breaks off leaves the last complete set. Every connection begins
//! with a Reset Query, because a restarted validator knows no earlier serial numbers.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use bytes::BytesMut;
use starling_proto::{Backoff, traffic::Prefix};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::pdu::{self, Pdu, Position, Roa, UNSUPPORTED_VERSION};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The whole Internet's ROAs are some tens of megabytes.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The node asks at least this often, so that it notices a validator that went away silently.
const REFRESH_MAX: Duration = Duration::from_secs(300);
/// The ROAs that may cover the node's prefixes.
const ROAS_MAX: usize = 10_000;
const READ_BYTES: usize = 32 << 10;

#[derive(Clone, Default)]
pub(super) struct Session {
    pub validator: String,
    pub fault: Option<String>,
    pub data: Option<Data>,
}

#[derive(Clone)]
pub(super) struct Data {
    pub roas: BTreeSet<Roa>,
    pub confirmed: Instant,
    pub expiry: Duration,
}

pub(super) struct Client {
    prefixes: Vec<Prefix>,
    session: watch::Sender<Arc<Session>>,
    /// It is 1, or 0 after a validator has refused that.
    version: u8,
    has_synced: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("it did not answer in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("it speaks another version of RTR")]
    Version,
    #[error("{0}")]
    Protocol(String),
}

impl Client {
    pub fn new(prefixes: Vec<Prefix>, session: watch::Sender<Arc<Session>>) -> Self {
        Self { prefixes, session, version: 1, has_synced: false }
    }

    pub async fn run(mut self, validators: Vec<String>) {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let mut faults = Vec::new();
            for validator in &validators {
                self.update(|session| session.validator.clone_from(validator));
                let mut fault = self.connect(validator, 1).await;
                // Section 7: a validator of version 0 refuses version 1.
                if matches!(fault, Fault::Version) {
                    fault = self.connect(validator, 0).await;
                }
                if std::mem::take(&mut self.has_synced) {
                    backoff.reset();
                    faults.clear();
                }
                faults.push(format!("{validator}: {fault}"));
            }
            self.update(|session| session.fault = Some(faults.join("; ")));
            sleep(backoff.advance().mul_f64(rand::random_range(0.75..1.0))).await;
        }
    }

    async fn connect(&mut self, validator: &str, version: u8) -> Fault {
        self.version = version;
        let session =
            async { self.follow(timeout(CONNECT_TIMEOUT, TcpStream::connect(validator)).await??).await };
        let Err(fault) = session.await;
        fault
    }

    /// Keeps the ROAs current until the connection fails.
    pub async fn follow(
        &mut self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> Result<std::convert::Infallible, Fault> {
        let (mut input, mut roas, mut position) = (BytesMut::new(), BTreeSet::new(), None);
        loop {
            let transfer = self.transfer(&mut stream, &mut input, &mut roas, position);
            let Some((end, refresh_s, expire_s, is_outdated)) = timeout(TRANSFER_TIMEOUT, transfer).await??
            else {
                (roas, position) = (BTreeSet::new(), None);
                continue;
            };
            (position, self.has_synced) = (Some(end), true);
            let expiry = Duration::from_secs(expire_s.into());
            let data = Some(Data { roas: roas.clone(), confirmed: Instant::now(), expiry });
            self.update(|session| (session.data, session.fault) = (data, None));
            if !is_outdated {
                let refresh = Duration::from_secs(refresh_s.into()).min(REFRESH_MAX);
                match timeout(refresh, self.read(&mut stream, &mut input)).await.ok().transpose()? {
                    None | Some(Pdu::SerialNotify) => {}
                    Some(other) => return Err(unexpected(&other)),
                }
            }
            // A validator that notifies without end must not keep the node busy.
            sleep(PAUSE_MIN).await;
        }
    }

    /// Applies one response. Returns its position, its timers, and whether a notification came meanwhile; or `None` if
    /// the validator cannot continue from `since`.
    async fn transfer(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        input: &mut BytesMut,
        roas: &mut BTreeSet<Roa>,
        since: Option<Position>,
    ) -> Result<Option<(Position, u32, u32, bool)>, Fault> {
        stream.write_all(&pdu::query(self.version, since)).await?;
        let (mut begun, mut is_outdated) = (None, false);
        loop {
            match (self.read(stream, input).await?, begun) {
                (Pdu::SerialNotify, _) => is_outdated = true,
                (Pdu::CacheReset, None) if since.is_some() => return Ok(None),
                (Pdu::CacheResponse { session }, None)
                    if since.is_none_or(|since| since.session == session) =>
                {
                    begun = Some(session);
                }
                (Pdu::Prefix { is_announced: false, roa }, Some(_)) => drop(roas.remove(&roa)),
                (Pdu::Prefix { roa, .. }, Some(_)) => {
                    roas.extend(self.prefixes.iter().any(|own| roa.prefix.contains(own)).then_some(roa));
                    if roas.len() > ROAS_MAX {
                        return Err(Fault::Protocol(format!("more than {ROAS_MAX} ROAs cover the prefixes")));
                    }
                }
                (Pdu::RouterKey, Some(_)) => {}
                (Pdu::EndOfData { position, refresh_s, expire_s }, Some(session))
                    if position.session == session =>
                {
                    return Ok(Some((position, refresh_s, expire_s, is_outdated)));
                }
                (other, _) => return Err(unexpected(&other)),
            }
        }
    }

    /// It can be cancelled without losing bytes.
    async fn read(&self, stream: &mut (impl AsyncRead + Unpin), input: &mut BytesMut) -> Result<Pdu, Fault> {
        loop {
            match pdu::take(input).map_err(Fault::Protocol)? {
                Some((_, Pdu::Error { code: UNSUPPORTED_VERSION, .. })) => return Err(Fault::Version),
                Some((_, Pdu::Error { code, text })) => {
                    return Err(Fault::Protocol(format!("it reports error {code}: {text}")));
                }
                // Section 7: a notification may precede the agreement on a version.
                Some((version, pdu)) if version == self.version || pdu == Pdu::SerialNotify => {
                    return Ok(pdu);
                }
                Some(_) => return Err(Fault::Version),
                None => {}
            }
            input.reserve(READ_BYTES);
            if stream.read_buf(input).await? == 0 {
                return Err(Fault::Protocol("it closed the connection".to_owned()));
            }
        }
    }

    fn update(&self, change: impl FnOnce(&mut Session)) {
        self.session.send_modify(|session| change(Arc::make_mut(session)));
    }
}

fn unexpected(pdu: &Pdu) -> Fault {
    Fault::Protocol(format!("it sent {pdu:?} out of turn"))
}
