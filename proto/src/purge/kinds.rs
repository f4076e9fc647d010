//! All kinds of records. Merging, limits, readiness and backups follow from this table.

use super::{Catalog, Record};

/// What the catalog knows about the records of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Kind {
    pub name: &'static str,
    /// What a value holds, for operators.
    pub value: &'static str,
    pub unit: Unit,
    pub refers: &'static [Reference],
    /// A kind without one is read from the catalog at each use.
    pub reader: Option<Reader>,
    /// Whether a backup holds it. The other kinds describe one mesh.
    pub is_portable: bool,
    /// The limit on all keys and values.
    pub bytes_max: usize,
}

/// What happens to two changes of a record that did not know of each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unit {
    /// The later one wins, and nothing is lost: the record is a node's own bookkeeping.
    Latest,
    /// The later one wins, and the other is a conflict.
    Whole,
    /// Each line merges by itself. A line that starts with `@` is an attribute of those after it.
    Lines,
    /// The value is a JSON object. Each member of the object under this name merges by itself, and the rest as one.
    Members(&'static str),
}

/// How a record names another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reference {
    pub kind: &'static str,
    /// The dotted TOML key that holds the name. Without one, the record's own key starts with the name.
    pub field: Option<&'static str>,
}

/// A part of a node that builds its state from records. The node is ready when all have caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reader {
    Services,
    Lists,
    Firewall,
    Functions,
    Settings,
}

const OF_SERVICE: &[Reference] = &[Reference { kind: "service", field: None }];

pub const SERVICE: Kind = Kind {
    bytes_max: Catalog::TEXT_BYTES_MAX,
    ..portable("service", "a service, or the rules for all", Unit::Whole)
        .read_by(Reader::Services)
        .naming(&[Reference { kind: WAF_SET.name, field: Some("waf.rules") }])
};
/// A grant may exist before its service. A restore writes it first, so that no service runs without its grant.
pub const GRANT: Kind =
    portable("grant", "what a service may use", Unit::Members("parts")).read_by(Reader::Services);
pub const VERSION: Kind =
    portable("version", "a version of a service or setting", Unit::Latest).naming(OF_SERVICE);
pub const STAGED: Kind =
    local("staged", "a change at one PoP", Unit::Whole).read_by(Reader::Services).naming(OF_SERVICE);
pub const LIST: Kind = portable("list", "list entries from commands", Unit::Lines).read_by(Reader::Lists);
pub const BAN: Kind = portable("ban", "list entries from limits", Unit::Lines).read_by(Reader::Lists);
pub const FEED: Kind = portable("feed", "list entries from URLs", Unit::Latest).read_by(Reader::Lists);
pub const FEED_SOURCE: Kind =
    portable("feed-source", "the URLs of a list", Unit::Whole).read_by(Reader::Lists);
pub const REDIRECT: Kind = Kind {
    bytes_max: Catalog::BYTES_MAX / 2,
    ..portable("redirect", "a part of a list's redirects", Unit::Whole).read_by(Reader::Lists)
};
pub const WAF_SET: Kind = portable("waf-set", "a set of WAF rules", Unit::Whole).read_by(Reader::Firewall);
pub const WAF_EXCLUSION: Kind =
    portable("waf-exclusion", "a WAF exclusion", Unit::Whole).read_by(Reader::Firewall).naming(OF_SERVICE);
pub const FUNCTION: Kind =
    portable("function", "a function's versions and secrets", Unit::Members("secrets"))
        .read_by(Reader::Functions)
        .naming(OF_SERVICE);
pub const SETTING: Kind =
    portable("setting", "a section of the mesh's settings", Unit::Whole).read_by(Reader::Settings);
pub const CONNECTOR: Kind = portable("connector", "a connector's keys and services", Unit::Whole);
pub const TOKEN: Kind = portable("token", "an issued token", Unit::Whole);
/// A head is useless without its blocks, so a backup holds buckets apart from the records.
pub const BUCKET: Kind = local(Record::BUCKET, "the head of a bucket", Unit::Latest);
pub const BLACKHOLE: Kind = local("blackhole", "a blackholed address", Unit::Whole);
pub const FORWARD: Kind = local("forward", "the progress of forwarded purges", Unit::Latest);
pub const INVITE: Kind = local("invite", "an invite", Unit::Whole);
pub const INVITE_USE: Kind = local("invite-use", "the machines that an invite admitted", Unit::Latest)
    .naming(&[Reference { kind: INVITE.name, field: None }]);
pub const SIGNER: Kind = local("signer", "a holder of the cluster key", Unit::Latest);
/// It has room for 15,000 nodes.
pub const NODE: Kind = Kind { bytes_max: 5 << 20, ..local("node", "a node of the roster", Unit::Latest) };
/// The key is a region. See [`added_shields`](crate::ring::added_shields).
pub const SHIELDS: Kind = local("shields", "the shields of a region that do not vote", Unit::Latest);
pub const REVOKED: Kind = portable("revoked", "a revoked node key", Unit::Latest);
pub const RETIRED: Kind = local("retired", "a retired region", Unit::Latest);
/// The key is `PERSON~RANDOM`, so that the revocations of two sides add up.
pub const REVOCATION: Kind = portable("revocation", "a revocation of a person", Unit::Latest);
pub const PERSON: Kind = portable("person", "a person's role and services", Unit::Whole);
/// The key is `PERSON~ID`.
pub const PASSKEY: Kind = portable("passkey", "a passkey of a person", Unit::Whole);
/// The key is `KIND/KEY/FINGERPRINT`, of the record that was issued.
pub const ISSUER: Kind = portable("issuer", "who has issued a token, invite or connector", Unit::Latest);
/// It has the key of its passkey. It is a record of its own, so that a use cannot undo a concurrent deletion.
pub const PASSKEY_USE: Kind = local("passkey-use", "the last use of a passkey", Unit::Latest);
pub const SSO: Kind = portable("sso", "the provider of single sign-on", Unit::Whole);
/// The key is `REGION/EPOCH`, and the value an index.
pub const CARRIED: Kind =
    local("carried", "how far the purges of a past epoch hold in later ones", Unit::Latest);
pub const LAGGING: Kind = local("lagging", "a node that is behind a log, or cannot write it", Unit::Latest);
pub const ORDER: Kind =
    local("order", "the region that orders changes, or one that is too slow", Unit::Latest);
/// The key is `KIND/KEY`. See [`Catalog::named`].
pub const KEPT: Kind =
    portable("kept", "a deleted record that another may name", Unit::Latest).read_by(Reader::Firewall);
pub const CONFLICT: Kind = local("conflict", "a change that lost to a concurrent one", Unit::Latest);

/// A kind comes after those that it refers to, which is the order of a restore.
pub const ALL: &[Kind] = &[
    KEPT,
    SETTING,
    WAF_SET,
    LIST,
    BAN,
    FEED,
    FEED_SOURCE,
    REDIRECT,
    GRANT,
    SERVICE,
    VERSION,
    STAGED,
    WAF_EXCLUSION,
    BUCKET,
    FUNCTION,
    REVOCATION,
    PERSON,
    PASSKEY,
    PASSKEY_USE,
    SSO,
    ISSUER,
    TOKEN,
    CONNECTOR,
    BLACKHOLE,
    FORWARD,
    INVITE,
    INVITE_USE,
    SIGNER,
    NODE,
    SHIELDS,
    REVOKED,
    RETIRED,
    CARRIED,
    LAGGING,
    ORDER,
    CONFLICT,
];

/// A kind of a later release is stored, relayed and backed up.
const UNKNOWN: Kind = portable("", "a record of a later release", Unit::Latest);

pub fn of(name: &str) -> &'static Kind {
    ALL.iter().find(|kind| kind.name == name).unwrap_or(&UNKNOWN)
}

/// The kind and the key in a name of [`Catalog::encoded`]. The key of a horizon is empty.
pub fn split(encoded: &str) -> (&str, &str) {
    encoded.split_once('/').unwrap_or((SERVICE.name, encoded))
}

/// Whether a backup holds the item of this encoded name.
pub fn is_portable(encoded: &str) -> bool {
    let (kind, key) = split(encoded);
    !key.is_empty() && of(kind).is_portable
}

impl Kind {
    const fn read_by(self, reader: Reader) -> Self {
        Self { reader: Some(reader), ..self }
    }

    const fn naming(self, refers: &'static [Reference]) -> Self {
        Self { refers, ..self }
    }
}

impl Unit {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Latest => "latest",
            Self::Whole => "record",
            Self::Lines => "entry",
            Self::Members(_) => "member",
        }
    }
}

impl Reader {
    /// Whether two states of a catalog differ in what it reads.
    pub fn differs(self, now: &Catalog, earlier: &Catalog) -> bool {
        ALL.iter()
            .any(|kind| kind.reader == Some(self) && !now.changed_records(earlier, kind.name).is_empty())
    }
}

const fn portable(name: &'static str, value: &'static str, unit: Unit) -> Kind {
    Kind {
        name,
        value,
        unit,
        refers: &[],
        reader: None,
        is_portable: true,
        bytes_max: Catalog::RECORDS_BYTES_MAX,
    }
}

const fn local(name: &'static str, value: &'static str, unit: Unit) -> Kind {
    Kind { is_portable: false, ..portable(name, value, unit) }
}
