//! The machine's interfaces and addresses, and the device between the filter and the node.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr},
};

use anyhow::{Context, Result, ensure};
use futures_util::TryStreamExt;
use ipnet::IpNet;
use nix::libc::RT_TABLE_LOCAL;
use rtnetlink::{
    Handle,
    packet_route::{
        AddressFamily,
        address::AddressScope,
        link::{LinkAttribute, LinkLayerType, LinkMessage},
        route::{RouteAddress, RouteAttribute, RouteMessage, RouteType},
    },
};
use tokio::runtime::{Builder, Runtime};
use tun_rs::{DeviceBuilder, SyncDevice};

/// The kernel appends the first free number.
const DEVICE_NAME: &str = "starling-f";
/// The kernel drops what exceeds this queue. It splits merged packets first, into up to 45 each.
const DEVICE_PACKETS_MAX: u32 = 8_192;
const DEVICE_MTU: u16 = 9_216;
/// A reverse-path filter refuses all packets from a device without an address. This one is reserved for such uses (RFC 7600).
const DEVICE_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

/// An interface on which packets of clients may arrive.
#[derive(Clone, Debug)]
pub(crate) struct Interface {
    pub index: u32,
    pub name: String,
    pub framing: Framing,
}

/// What an interface's packets begin with.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Framing {
    Ethernet,
    Ip,
}

/// A connection to the kernel's tables. Its calls block.
pub(crate) struct Network {
    runtime: Runtime,
    kernel: Handle,
}

impl Network {
    pub fn connect() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        // With strict checks the kernel selects the routes, of which a router has a million.
        let (connection, kernel, _) =
            runtime.block_on(async { rtnetlink::new_connection_with_strict_check() })?;
        runtime.spawn(connection);
        Ok(Self { runtime, kernel })
    }

    /// Returns a TUN device and its index. It lasts while a descriptor of it is open.
    pub fn create_device(&self) -> Result<(SyncDevice, u32)> {
        let builder = DeviceBuilder::new().name(format!("{DEVICE_NAME}%d")).mtu(DEVICE_MTU);
        let device = builder
            .tx_queue_len(DEVICE_PACKETS_MAX)
            .offload(false)
            .build_sync()
            .context("no TUN device can be created, which needs /dev/net/tun and CAP_NET_ADMIN")?;
        device.set_nonblocking(true)?;
        let index = device.if_index()?;
        let mut address = self.kernel.address().add_ip(index, DEVICE_ADDRESS.into(), 32);
        // The kernel then never chooses it as the source of a packet that leaves the machine.
        address.message_mut().header.scope = AddressScope::Host;
        self.runtime.block_on(address.execute()).context("the TUN device takes no address")?;
        allow_any_source(&device.name()?)?;
        Ok((device, index))
    }

    /// The addresses of this machine, and the prefixes that `local` routes give it.
    pub fn local_networks(&self) -> Result<Vec<IpNet>> {
        let mut networks = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let routes = self.kernel.route().dump().match_family(family).match_table(RT_TABLE_LOCAL.into());
            let routes: Vec<_> = self
                .runtime
                .block_on(routes.match_kind(RouteType::Local).execute().try_collect())
                .context("the machine's addresses cannot be listed")?;
            networks.extend(routes.iter().filter_map(destination));
        }
        Ok(networks)
    }

    pub fn interfaces(&self) -> Result<Vec<Interface>> {
        let links = self.runtime.block_on(self.kernel.link().dump().execute().try_collect::<Vec<_>>());
        Ok(links.context("the machine's interfaces cannot be listed")?.iter().filter_map(interface).collect())
    }
}

/// The route to a client does not lead through the device, so a strict reverse-path filter would drop its packets.
fn allow_any_source(device: &str) -> Result<()> {
    const STRICT: &str = "1";
    const LOOSE: &str = "2";
    let file = |interface: &str| format!("/proc/sys/net/ipv4/conf/{interface}/rp_filter");
    if let Err(error) = fs::write(file(device), LOOSE) {
        // A container cannot write there. The higher of the two values counts.
        let value = fs::read_to_string(file(device))?.max(fs::read_to_string(file("all"))?);
        ensure!(value.trim() != STRICT, "{} must be {LOOSE}, and cannot be set: {error}", file(device));
    }
    Ok(())
}

fn destination(route: &RouteMessage) -> Option<IpNet> {
    let address = route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(RouteAddress::Inet(address)) => Some(IpAddr::V4(*address)),
        RouteAttribute::Destination(RouteAddress::Inet6(address)) => Some(IpAddr::V6(*address)),
        _ => None,
    })?;
    IpNet::new(address, route.header.destination_prefix_length).ok()
}

fn interface(link: &LinkMessage) -> Option<Interface> {
    let name = link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::IfName(name) => Some(name.clone()),
        _ => None,
    })?;
    // What a node has written into its device must not return to it, or to its next process.
    if name.starts_with(DEVICE_NAME) {
        return None;
    }
    let framing = match link.header.link_layer_type {
        LinkLayerType::Ether => Framing::Ethernet,
        LinkLayerType::None
        | LinkLayerType::Tunnel
        | LinkLayerType::Tunnel6
        | LinkLayerType::Sit
        | LinkLayerType::Ipgre
        | LinkLayerType::Ip6gre => Framing::Ip,
        _ => return None,
    };
    Some(Interface { index: link.header.index, name, framing })
}
