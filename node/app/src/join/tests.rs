use std::{fs, path::Path};

use starling_proto::NodeId;

use super::{protocol::Statement, *};
use crate::config::{self, Config, Sources};

fn load(dir: &Path, text: &str) -> Config {
    let file = dir.join("node.toml");
    fs::write(&file, text).unwrap();
    config::load(&Sources { file: Some(file), ..Sources::default() }).unwrap()
}

#[test]
fn a_proof_holds_for_one_cluster_and_one_pair_of_keys() {
    let dir = tempfile::tempdir().unwrap();
    let [key, other] = ["a", "b"].map(|name| ClusterKey::create(&dir.path().join(name)).unwrap());
    let [signer, caller, middle] = [1, 2, 3].map(|byte| NodeId::from_bytes([byte; 32]));
    let holds = |proof: String| Statement::Proof { signer, caller }.is_signed(key.id(), &proof);
    assert!(holds(key.sign(&Statement::Proof { signer, caller })));
    assert!(!holds(other.sign(&Statement::Proof { signer, caller })));
    assert!(!holds(key.sign(&Statement::Proof { signer: middle, caller })), "it is another node's");
    assert!(!holds(key.sign(&Statement::Proof { signer, caller: middle })), "it was made for another caller");
    assert!(!holds(key.sign(&Statement::Permit(caller))) && !holds(String::new()));
}

#[test]
fn a_membership_supplies_the_keys_that_the_file_lacks() {
    /// Later releases must read this.
    const MEMBER: &str = "name = 'lon-1'\nregion = 'eu'\npop = 'lon'\nmesh = '10.0.0.1:7000'\n\
                          advertise = '203.0.113.1'\npeers = ['a:7000', 'b:7000']";
    let dir = tempfile::tempdir().unwrap();
    let (data, first) =
        (dir.path().join("da\"ta"), |data: &Path| config_file::first(data, Some("ops@example.org")));
    let membership = Membership::of(&data);
    membership.found(&toml::from_str(MEMBER).unwrap()).unwrap();
    fs::write(membership.file(), MEMBER).unwrap();

    let config = load(dir.path(), &first(&data).replace("[node]", "[node]\npop = 'par'"));
    let mesh = config.mesh.unwrap();
    assert_eq!([config.node.name, config.node.region, config.node.pop], ["lon-1", "eu", "par"]);
    assert_eq!((mesh.gossip.peers.len(), mesh.advertise), (2, "203.0.113.1".parse().ok()));
    assert_eq!(
        mesh.cluster().map(|cluster| (cluster.id, cluster.is_signer)),
        membership.cluster().zip(Some(true))
    );
    assert!(config.front.secret.is_some() && config.acme.is_some());
    assert_eq!(
        config.store.memory_bytes_max >> 20,
        (starling_base::metrics::memory_limit().unwrap() >> 20) / 4
    );

    fs::write(membership.file(), "name =").unwrap();
    let error = config::load(&Sources { file: Some(dir.path().join("node.toml")), ..Sources::default() });
    assert!(error.unwrap_err().to_string().contains("member.toml"), "a damaged member must not run alone");
}

#[test]
fn an_adopted_file_loses_what_describes_the_other_machine() {
    let data = Path::new("/var/lib/starling");
    let shared = config_file::first(data, None);
    assert_eq!(config_file::adopted(&shared, data).unwrap(), shared);
    let theirs = "[node]\nname = 'a'\ncluster_key = 'k'\nweight = 2\n[mesh]\nadvertise = '10.0.0.1'\ndead_after_ms = 9";
    let ours = "node = { data = '/var/lib/starling' }\nmesh = { dead_after_ms = 9 }\n\
                store = { memory_bytes_max = '25%', disk_bytes_max = '50%' }";
    assert_eq!(config_file::adopted(theirs, data).unwrap().parse::<toml::Table>(), ours.parse());
}

#[test]
fn a_changed_file_without_listeners_gets_those_of_the_mesh_and_loses_the_example() {
    let dir = tempfile::tempdir().unwrap();
    let (data, member) =
        (dir.path().join("data"), "name = 'a'\nregion = 'eu'\npop = 'lon'\nmesh = '127.0.0.1:7000'");
    let membership = Membership::of(&data);
    membership.found(&toml::from_str(member).unwrap()).unwrap();
    let theirs = "[node]\nhttp = ['203.0.113.1:80', '203.0.113.2:80', '127.0.0.1:81']\nhttps = 443\n[acme]\nemail = 'a@b.test'";
    membership.inherit_listeners(theirs).and(membership.inherit_acme(theirs)).unwrap();
    // Later releases must read these.
    let stored = fs::read_to_string(data.join("mesh/listeners.toml")).unwrap();
    assert!(stored.ends_with("\nhttp = [\"0.0.0.0:80\"]\nhttps = [\"443\"]\n"), "{stored}");
    assert_eq!(membership.first_acme().unwrap(), "[acme]\nemail = \"a@b.test\"\n");

    let file = config_file::PACKAGED.replace("/var/lib/starling", data.to_str().unwrap());
    let served = |file: &str| {
        let config = load(dir.path(), file);
        format!("{:?} {:?} {}", config.front.http, config.front.https, config.services.len())
    };
    assert_eq!(served(&file), "[0.0.0.0:80] [0.0.0.0:443] 0");
    assert_eq!(served(&file.replace("\"*\"", "'a.test'")), "[0.0.0.0:80] [0.0.0.0:443] 1");
    assert_eq!(served(&file.replace("[node]", "[node]\nhttp = 81")), "[0.0.0.0:81] [] 1");
}
