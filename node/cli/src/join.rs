//! `starling cluster create` and `starling join`: make this machine a member of a mesh, and restart its node.

use std::{
    fs, io,
    net::{IpAddr, SocketAddr, UdpSocket},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use clap::Args;
use nix::unistd::geteuid;
use starling_api::doctor::Severity;
use starling_app::{
    config::{self, Given, PACKAGED_FILE},
    join::{self, Fixed, Member, Membership, Request, Unanswered, config_file},
};
use starling_base::{
    clock::unix_ms,
    identity,
    output::{causes, complain, print_line},
    text,
};
use starling_commands::{Client, ClientError, DONE, TIMED_OUT, input::name};
use starling_proto::Backoff;
use starling_state::invites::InviteToken;
use tokio::time::{Instant, sleep};

use super::host;

const MESH_PORT: u16 = 7000;

const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// A mesh that does not answer is asked again for this long, since a machine may join while it boots.
const RETRY_LIMIT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  sudo starling cluster create --region eu --pop lon --acme-email ops@example.org"
)]
pub struct CreateOptions {
    #[command(flatten)]
    pub machine: MachineOptions,
    /// Order certificates from Let's Encrypt, which may write to this address. By giving it you accept its terms of service
    #[arg(long, value_name = "ADDRESS")]
    pub acme_email: Option<String>,
}

#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  sudo starling join starling-invite-AQ... --region eu --pop ams\n\nOn a member of the token's mesh, the command changes only --mesh and --advertise.\nExit codes: 0 done, 1 failed, 2 usage, 3 joined, but the node has not become ready."
)]
pub struct JoinOptions {
    /// The token of `starling cluster invite`; `-` reads standard input
    pub token: String,
    #[command(flatten)]
    pub machine: MachineOptions,
    /// Make the node a pure cache: no shield, no vote and no promised copy
    #[arg(long)]
    pub no_shield: bool,
}

#[derive(Args, Debug)]
pub struct MachineOptions {
    /// The node's region: PoPs that are near each other and share an origin shield
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub region: Option<String>,
    /// The node's PoP: the nodes of one data centre
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub pop: Option<String>,
    /// The node's name [default: the host's name]
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub name: Option<String>,
    /// The node listens for other nodes at this address [default: the machine's address, with port 7000]
    #[arg(long, value_name = "IP:PORT")]
    pub mesh: Option<SocketAddr>,
    /// Other nodes reach the node at this address, as behind NAT
    #[arg(long, value_name = "IP")]
    pub advertise: Option<IpAddr>,
    /// The node's configuration file. It is written only if it is missing, or as the package installed it
    /// [default: /etc/starling/node.toml if that exists, else starling.toml]
    #[arg(long, value_name = "FILE", env = "STARLING_CONFIG")]
    pub config: Option<PathBuf>,
    /// Do not restart the package's service, and only warn of ports that are taken
    #[arg(long)]
    pub no_restart: bool,
}

pub(super) async fn create(options: CreateOptions) -> Result<u8, ClientError> {
    let machine =
        Machine::read(options.machine).and_then(|machine| machine.found(options.acme_email.as_deref()));
    machine.map_err(with_advice)?.start().await.map_err(with_advice)
}

pub(super) async fn join(options: JoinOptions) -> Result<u8, ClientError> {
    let joined = async {
        let token = match options.token.as_str() {
            "-" => text::read_or_input(Path::new("-"))?,
            token => token.to_owned(),
        };
        let token = token.parse()?;
        match Machine::read(options.machine)?.join(&token, !options.no_shield).await? {
            Some(machine) => machine.start().await,
            None => Ok(DONE),
        }
    };
    joined.await.map_err(with_advice)
}

fn with_advice(error: anyhow::Error) -> ClientError {
    let is_denied = |cause: &io::Error| cause.kind() == io::ErrorKind::PermissionDenied;
    let needs_root =
        error.chain().filter_map(|cause| cause.downcast_ref()).any(is_denied) && !geteuid().is_root();
    ClientError::Failed(causes(&error) + if needs_root { "; run it with sudo" } else { "" })
}

/// This machine, before it is a member.
struct Machine {
    options: MachineOptions,
    file: PathBuf,
    /// The text of the file, if the operator has written it. Any other file may be replaced.
    own_text: Option<String>,
    given: Given,
    data: PathBuf,
    membership: Membership,
}

impl Machine {
    fn read(options: MachineOptions) -> anyhow::Result<Self> {
        let is_packaged = Path::new(PACKAGED_FILE).try_exists().unwrap_or(true);
        let file = options
            .config
            .clone()
            .unwrap_or(if is_packaged { PACKAGED_FILE } else { "starling.toml" }.into());
        let text = match text::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            text => Some(text.with_context(|| format!("{} cannot be read", file.display()))?),
        };
        host::enter_directory(&file);
        let mut sources = host::sources(&file);
        if text.is_none() {
            sources.file = None;
        }
        // The membership keeps these, so they may come from the operator's shell.
        for name in ["STARLING_NAME", "STARLING_REGION", "STARLING_POP"] {
            if let Ok(value) = std::env::var(name) {
                sources.environment.entry(name.to_owned()).or_insert(value);
            }
        }
        let given = config::given(&sources)?;
        ensure!(
            !given.has_credentials,
            "the configuration has a ticket or a cluster key already: remove `ticket`, `cluster_key` and `cluster_key_pub` first"
        );
        let data = std::path::absolute(&given.node.data)?;
        let own_text = text.filter(|text| !config_file::is_untouched(text));
        Ok(Self { options, file, own_text, given, membership: Membership::of(&data), data })
    }

    fn found(self, acme_email: Option<&str>) -> anyhow::Result<Self> {
        self.ensure_no_member()?;
        let acme = acme_email.map(|email| format!("[acme]\nemail = {}\n", toml::Value::from(email)));
        acme.as_deref().map(config::check_settings).transpose().context("--acme-email")?;
        let first = config_file::first(&self.data, None);
        let member = self.member(self.names()?, default_address, None, Vec::new())?;
        let enrol = |membership: &Membership| {
            membership.found(&member)?;
            membership.inherit_acme(acme.as_deref().unwrap_or_default())?;
            // A mesh on loopback is a trial on one machine.
            if !member.mesh.ip().is_loopback() {
                membership.inherit_listeners(&first)?;
            }
            membership.store(&member, self.fix(Fixed::default()))
        };
        self.ensure_startable(&first, &enrol)
            .context("no cluster is created, because its node would not start")?;
        self.as_owner(|| {
            self.membership.take_next_key(&member.name)?;
            enrol(&self.membership)
        })?;
        print_line(format_args!(
            "{} is the first node of a new cluster\nkeep a copy of {}: it signs the tickets of all nodes",
            describe(&member),
            self.membership.key_file().display()
        ));
        self.configure(&first)?;
        Ok(self)
    }

    /// Returns `None` if nothing has changed.
    async fn join(self, token: &InviteToken, may_shield: bool) -> anyhow::Result<Option<Self>> {
        if self.membership.cluster() != Some(token.cluster) {
            self.ensure_no_member()?;
        }
        let former = self.membership.member()?;
        let is_member = former.is_some();
        let has_expired = self.membership.ticket().is_some_and(|ticket| ticket.has_expired(unix_ms()));
        if let Some((member, fixed)) = former
            && (!has_expired || self.membership.key_file().exists())
        {
            return self.update(member, fixed);
        }
        let names = self.names()?;
        // A member's Raft log and blocks belong to its key.
        let keypair = self.as_owner(|| {
            if is_member { Ok(identity::load_key(&self.data)?) } else { self.membership.next_key(&names[0]) }
        })?;
        let [name, region, pop] = names.clone();
        let request = Request::Join { secret: token.secret, name, region, pop, may_shield };
        let granted =
            until_answered(|| join::ask(&token.addresses, token.cluster, &keypair, &request)).await?;
        let grant = granted.grant;
        // Behind NAT, the mesh sees another address than the machine has.
        let seen_as =
            grant.seen_as.filter(|seen_as| *seen_as != granted.local && self.options.mesh.is_none());
        let member = self.member(names, || Ok(granted.local), seen_as, grant.peers.clone())?;

        let theirs = grant.config.as_deref().unwrap_or_default();
        let adopted = config_file::adopted(theirs, &self.data)?;
        let omissions = config_file::omissions(theirs, self.own_text.as_deref().unwrap_or(&adopted))?;
        let enrol = |membership: &Membership| {
            membership.enter(token.cluster, &grant, &member)?;
            if self.own_text.is_some() {
                membership.inherit_acme(&adopted)?;
            }
            membership.store(&member, self.fix(Fixed::default()))
        };
        // Only the grant has the mesh's ports. The invite has counted this machine's key, and admits that again.
        self.ensure_startable(&adopted, &enrol).context(
            "the node would not start, so this machine has not joined; it can use the same token again",
        )?;
        self.as_owner(|| {
            if !is_member {
                self.membership.take_next_key(&member.name)?;
            }
            enrol(&self.membership)
        })?;

        let kind = if granted.ticket.claim.may_shield { "" } else { " as a pure cache" };
        print_line(format_args!("{} has joined the mesh{kind}", describe(&member)));
        self.configure(&adopted)?;
        for omission in omissions {
            complain(format_args!("starling: note: {omission}"));
        }
        Ok(Some(self))
    }

    /// Gives a member the addresses of the command line.
    fn update(self, member: Member, fixed: Fixed) -> anyhow::Result<Option<Self>> {
        ensure!(
            self.options.name.as_ref().is_none_or(|name| *name == member.name),
            "this machine has the key of the member {}: to make it another node, stop its node and empty {}",
            member.name,
            self.data.display()
        );
        let mesh = self.options.mesh.unwrap_or(member.mesh);
        // The node never replaces an address of the command line, so a wrong one would fail each later start.
        if mesh != member.mesh && !self.options.no_restart {
            UdpSocket::bind((mesh.ip(), 0)).with_context(|| {
                format!("nothing is changed, because --mesh {mesh} is no address of this machine")
            })?;
        }
        // An address that the mesh saw belongs to the former listener.
        let kept = if fixed.advertise || mesh == member.mesh { member.advertise } else { None };
        let advertise = self.options.advertise.or(kept);
        let has_moved = (mesh, advertise) != (member.mesh, member.advertise);
        let member = Member { mesh, advertise, ..member };
        if has_moved || self.fix(fixed) != fixed {
            self.as_owner(|| self.membership.store(&member, self.fix(fixed)))?;
        }
        if !has_moved {
            print_line("this machine is a member of that mesh already");
            return Ok(None);
        }
        print_line(format_args!("this machine is now {}", describe(&member)));
        Ok(Some(self))
    }

    /// Adds the addresses of the command line.
    fn fix(&self, mut fixed: Fixed) -> Fixed {
        fixed.mesh |= self.options.mesh.is_some();
        fixed.advertise |= self.options.advertise.is_some();
        fixed
    }

    fn ensure_no_member(&self) -> anyhow::Result<()> {
        let Some(cluster) = self.membership.cluster() else { return Ok(()) };
        bail!(
            "this machine is a member of the cluster {cluster}: to use it in another, stop its node and empty {}",
            self.data.display()
        )
    }

    /// The node's name, region and PoP.
    fn names(&self) -> anyhow::Result<[String; 3]> {
        let Self { options, given, .. } = self;
        let name = agreed("name", &options.name, &given.name)?.unwrap_or_else(|| given.node.name.clone());
        let region = agreed("region", &options.region, &given.region)?;
        let pop = agreed("pop", &options.pop, &given.pop)?;
        let (region, pop) =
            region.zip(pop).context("say where this machine stands, such as --region eu --pop lon")?;
        Ok([name, region, pop])
    }

    fn member(
        &self,
        [name, region, pop]: [String; 3],
        address: impl FnOnce() -> anyhow::Result<IpAddr>,
        seen_as: Option<IpAddr>,
        peers: Vec<String>,
    ) -> anyhow::Result<Member> {
        let mesh =
            self.options.mesh.map_or_else(|| address().map(|ip| SocketAddr::new(ip, MESH_PORT)), Ok)?;
        Ok(Member { name, region, pop, mesh, advertise: self.options.advertise.or(seen_as), peers })
    }

    fn as_owner<T>(&self, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        host::as_owner(&self.data, work)
    }

    /// Fails unless the node would start with the membership that `enrol` writes.
    fn ensure_startable(
        &self,
        new_text: &str,
        enrol: &dyn Fn(&Membership) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (name, text) = match &self.own_text {
            Some(text) => (self.file.display().to_string(), text.as_str()),
            None => ("the new configuration".to_owned(), new_text),
        };
        let enrolment = host::Enrolment { data: &self.data, text, name: &name, enrol };
        let mut findings = host::preflight(&self.file, Some(enrolment))?;

        // The operator may free a port, or bring an address up, before the node starts.
        if self.options.no_restart {
            for finding in findings.iter_mut().filter(|finding| finding.check == "ports") {
                finding.severity = Severity::Warning;
            }
        }
        host::ensure_no_failure(findings)
    }

    /// Writes the configuration unless the operator has one, and checks it.
    fn configure(&self, text: &str) -> anyhow::Result<()> {
        let file = self.file.display();
        if self.own_text.is_none() {
            // The file may hold tokens. One that exists keeps its owner and mode.
            let written = if self.file.exists() {
                fs::write(&self.file, text)
            } else {
                identity::write_secret(&self.file, text)
            };
            written.with_context(|| format!("{file} cannot be written"))?;
            print_line(format_args!("wrote {file}"));
        } else {
            print_line(format_args!("{file} is yours and stays as it is"));
        }
        let config = config::load(&host::sources(&self.file)).with_context(|| {
            format!("the machine is a member, but correct {file} before you restart its node")
        })?;
        let listeners = [config.front.http, config.front.https].concat();
        let shown = Vec::from_iter(listeners.iter().map(ToString::to_string)).join(", ");
        print_line(if listeners.iter().all(|address| address.ip().is_loopback()) {
            format!("no visitor reaches the node at {shown}: set `http` and `https` in [node] of {file}")
        } else {
            format!("the node serves visitors at {shown}")
        });
        Ok(())
    }

    /// Restarts the package's service, and waits until its node is ready.
    async fn start(&self) -> anyhow::Result<u8> {
        let is_service = host::is_service(&self.file);
        if !is_service || self.options.no_restart {
            let by_hand = format!("starling node --config {}", self.file.display());
            print_line(format_args!(
                "now start the node: {}",
                if is_service { "systemctl restart starling" } else { &by_hand }
            ));
            return Ok(DONE);
        }
        let checked = host::preflight(&self.file, None).and_then(|mut findings| {
            // The operator has seen the warnings when the machine joined.
            findings.retain(|finding| finding.severity == Severity::Failure);
            host::ensure_no_failure(findings)
        });
        checked.context("the machine is a member, but its node is not restarted")?;
        print_line("restarting the node");
        let status = Command::new("systemctl")
            .args(["restart", "starling"])
            .status()
            .context("systemctl cannot be run")?;
        ensure!(
            status.success(),
            "the machine is a member, but its node did not start: see `journalctl -u starling`"
        );
        let Ok(admin) = config::load_admin(&host::sources(&self.file)) else { return Ok(DONE) };
        let client = Client::to(&admin.to_string(), None, None)?;
        let deadline = Instant::now() + READY_TIMEOUT;
        while !client.is_ready().await.unwrap_or(false) {
            if Instant::now() > deadline {
                complain(
                    "starling: the node runs, but has not caught up with the mesh: `starling doctor` says why",
                );
                return Ok(TIMED_OUT);
            }
            sleep(Duration::from_millis(100)).await;
        }
        print_line("the node is ready");
        Ok(DONE)
    }
}

/// Repeats a request to the mesh until a member grants or refuses it, or the time is up.
async fn until_answered<T, F: Future<Output = anyhow::Result<T>>>(ask: impl Fn() -> F) -> anyhow::Result<T> {
    let deadline = Instant::now() + RETRY_LIMIT;
    let mut backoff = Backoff::from_millis(500, 8_000);
    loop {
        match ask().await {
            Err(error) if error.is::<Unanswered>() && Instant::now() + backoff.pause() < deadline => {
                complain(format_args!("starling: waiting for the mesh: {error}"));
            }
            answer => return answer,
        }
        sleep(backoff.advance()).await;
    }
}

/// The value of a flag or of the configuration, which must not differ.
fn agreed(key: &str, flag: &Option<String>, configured: &Option<String>) -> anyhow::Result<Option<String>> {
    if let Some((flag, configured)) = flag.as_ref().zip(configured.as_ref()) {
        ensure!(
            flag == configured,
            "--{key} is {flag:?}, but the configuration sets `node.{key}` to {configured:?}"
        );
    }
    Ok(flag.clone().or_else(|| configured.clone()))
}

fn default_address() -> anyhow::Result<IpAddr> {
    join::local_address(&[])
        .context("this machine has no default route: give its address with --mesh IP:7000")
}

fn describe(member: &Member) -> String {
    let address = SocketAddr::new(member.advertise.unwrap_or(member.mesh.ip()), member.mesh.port());
    format!("{} ({}/{}) at {address}", member.name, member.region, member.pop)
}
