//! Binds the listeners for clients and operators.

use std::net::SocketAddr;

use anyhow::Context;
use starling_admin::admin::Admin;
use starling_base::{identity::Identity, listen::PassedSocket, secret::ClusterSecret};
use starling_flows::Flows;
use starling_front::{self as front, Certificates, Front};
use starling_proto::roster::Public;

use crate::{config::Config, mesh::Mesh, process::service_manager};

/// The addresses that a node listens on, with the ports that the system chose.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    pub http: Vec<SocketAddr>,
    pub https: Vec<SocketAddr>,
    pub admin: Vec<SocketAddr>,
    pub mesh: Option<SocketAddr>,
    pub dns: Vec<SocketAddr>,
}

pub struct Listeners {
    pub front: Front,
    pub admin: Admin,
    pub admin_certificates: Certificates,
}

/// Copies of a node's sockets, which keep them open between two processes.
#[derive(Default)]
pub struct Sockets {
    /// The TCP listeners for clients. The service manager keeps these too.
    pub clients: Vec<PassedSocket>,
    pub others: Vec<PassedSocket>,
    /// The second socket of the link's UDP port.
    pub flows: Option<PassedSocket>,
}

impl Listeners {
    pub fn copy_sockets(&self, config: &Config) -> std::io::Result<Sockets> {
        let configured = config.front.http.iter().chain(&config.front.https);
        let clients = configured
            .zip(self.front.sockets())
            .map(|(address, (_, socket))| PassedSocket::copy(*address, socket));
        let mut others = self.admin.copy_sockets()?;
        others.extend(self.front.copy_quic_sockets()?);
        Ok(Sockets { clients: clients.collect::<Result<_, _>>()?, others, flows: None })
    }

    /// Only the node that owns the process shares its listeners with the service manager.
    pub fn bind(
        config: &Config,
        identity: &Identity,
        flows: Option<&Flows>,
        owns_process: bool,
    ) -> anyhow::Result<Self> {
        let settings = front::Settings {
            reset_secret: identity.keypair.derive_secret(b"front").map(|key| ClusterSecret::derive(&key)),
            is_anycast: config.anycast.is_some(),
            ..config.front.clone()
        };
        let mut front = Front::bind_with_flows(settings, flows)?;
        if owns_process && service_manager::is_present() {
            front.outlive();
        }
        let mut admin = Admin::bind(config.admin.clone())?;
        let mut admin_certificates = Certificates::default();
        if let Some(pair) = config.admin_certificate.clone() {
            let (acceptor, certificates) =
                front::acceptor(pair).context("the admin API has no certificate")?;
            admin.speak_tls(acceptor);
            admin_certificates = certificates;
        }
        Ok(Self { front, admin, admin_certificates })
    }

    /// The certificates for clients, then those of the admin API.
    pub fn certificates(&self) -> Vec<Certificates> {
        vec![self.front.certificates(), self.admin_certificates.clone()]
    }

    pub fn addresses(&self, public: Public, mesh: Option<&Mesh>) -> Addresses {
        Addresses {
            http: public.http,
            https: public.https,
            admin: self.admin.addresses(),
            mesh: mesh.map(|mesh| mesh.listen),
            dns: public.dns,
        }
    }
}
