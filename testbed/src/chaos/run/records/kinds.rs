//! How an item of each kind is created, listed and deleted through the admin API.

use std::{collections::BTreeMap, net::SocketAddr, process::Command, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use clap::ValueEnum;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    authenticator::{self, Authenticator},
    chaos::run::mesh::Target,
    client::{Client, HttpRequest, HttpResponse},
};

/// The service of functions and keys.
pub(super) const APP: &str = "name = 'app'\nhosts = ['app.test']\norigins = ['{ORIGIN}']";
/// Blackholes need prefixes, and bans need many clients. No router listens, and the origin stands in for another CDN.
pub(super) const SETTINGS: &str = "
    node.trusted_proxies = ['10.0.0.0/8', '127.0.0.1']
    anycast = { prefixes = ['198.18.0.0/16'], stop_limit_ms = '100ms' }
    purge_forward = [{ service = 'releases', api = 'fastly', id = 'other', token = 'none', url = '{ORIGIN}' }]";
const WAF_RULES: &str = r#"SecRule ARGS "@rx UNION|<script|passwd" "id:1,phase:2,deny""#;
const JSON: &str = "application/json";
const BAN_POLLS: u32 = 40;

/// Something that a user adds and removes. Items of one kind share a record where the product has one for several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum ItemKind {
    Service,
    Token,
    Certificate,
    /// A host of one service, which is read, edited and written back with `If-Match`.
    Host,
    Staged,
    /// An entry of one list.
    List,
    Ban,
    Feed,
    /// It counts as present if it answers.
    Function,
    /// A secret of one function.
    Secret,
    Key,
    /// A service with a WAF set of its own, which another node tries to delete meanwhile.
    Guarded,
    Exclusion,
    Blackhole,
    Invite,
    /// A table of the setting `pops`, which is edited like the hosts of a service.
    Setting,
    /// A redirect of one list.
    Redirect,
    /// A person who is invited, and later revoked.
    Person,
    /// A person who adds a passkey, signs in with it, and issues a token.
    Passkey,
    /// A service whose grant has a further domain.
    Grant,
    Connector,
}

/// The node refused a change because of a concurrent one, which P14 allows.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Conflict(String);

/// The calls at one node.
#[derive(Clone, Copy)]
pub(super) struct Api<'a> {
    pub node: &'a Target,
    pub client: &'a Client,
    pub origin: SocketAddr,
}

impl ItemKind {
    /// Every release has these.
    pub const BASIC: [Self; 3] = [Self::Service, Self::Token, Self::Certificate];

    /// The kinds of `GET /v1/records` that the runs of shapes change: by items, by purges, by machines that come and go, and
    /// by faults of disks and quorums.
    pub fn exercised_records() -> Vec<&'static str> {
        let of_items = Self::value_variants().iter().flat_map(|kind| kind.records()).copied();
        of_items
            .chain([
                "forward",
                "node",
                "signer",
                "invite-use",
                "revoked",
                "retired",
                "carried",
                "lagging",
                "order",
            ])
            .collect()
    }

    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn records(self) -> &'static [&'static str] {
        match self {
            Self::Service => &["service", "version"],
            Self::Host => &["service", "conflict"],
            Self::Token => &["token"],
            Self::Certificate => &[],
            Self::Staged => &["staged"],
            Self::List => &["list"],
            Self::Ban => &["ban"],
            Self::Feed => &["feed", "feed-source"],
            Self::Function | Self::Secret => &["function"],
            Self::Key => &["bucket"],
            Self::Guarded => &["waf-set", "kept"],
            Self::Exclusion => &["waf-exclusion"],
            Self::Blackhole => &["blackhole"],
            Self::Invite => &["invite"],
            Self::Setting => &["setting"],
            Self::Redirect => &["redirect"],
            Self::Person => &["person", "token", "revocation"],
            Self::Passkey => &["passkey", "passkey-use", "issuer"],
            Self::Grant => &["grant"],
            Self::Connector => &["connector"],
        }
    }

    /// An item's name in the history.
    pub(super) fn label(self, id: &str) -> String {
        let prefix = self.name() + "-";
        format!("{prefix}{}", id.strip_prefix(&prefix).unwrap_or(id))
    }

    pub(super) fn id(self, number: u64) -> String {
        match self {
            Self::List | Self::Ban | Self::Blackhole => {
                format!("198.18.{}.{}", number / 256 % 256, number % 256)
            }
            Self::Secret | Self::Feed => format!("n{number}"),
            Self::Exclusion | Self::Redirect => format!("/{number}"),
            _ => format!("{}-{number}", self.name()),
        }
    }
}

impl Api<'_> {
    /// Creates what the items of a kind belong to.
    pub async fn prepare(self, kind: ItemKind) -> Result<()> {
        match kind {
            ItemKind::Host => self.set_service("edited", json!({})).await?,
            ItemKind::Ban => {
                let limit = json!({ "requests": 1, "per": "1h", "penalty_ms": "24h", "list": "banned" });
                self.set_service("limited", json!({ "rules": [{ "limit": limit }] })).await?
            }
            ItemKind::Setting => self.edit_pops(|pops| pops.push("first".into())).await?,
            ItemKind::Secret => self.deploy("keeper", "'keeper'").await?,
            ItemKind::Key => {
                self.put_key("reader").await?;
                self.deploy("reader", "await env.KEYS.get('reader')").await?
            }
            ItemKind::Exclusion => {
                self.put_waf_set("rules").await?;
                self.set_service("walled", json!({ "waf": { "rules": "rules" } })).await?
            }
            _ => Value::Null,
        };
        Ok(())
    }

    /// Returns the item's id, which is the given one unless the node chooses it.
    pub async fn create(self, kind: ItemKind, id: &str, rival: Api<'_>) -> Result<String> {
        let post = async |path: &str, body| self.call(Method::POST, path, body).await;
        let put = async |path: &str, body| self.call(Method::PUT, path, body).await;
        let origin = self.origin;
        match kind {
            ItemKind::Service => self.set_service(id, json!({})).await?,
            ItemKind::Token => post("tokens", json!({ "name": id, "scopes": ["read"] })).await?,
            ItemKind::Person => post("team", json!({ "name": id, "role": "view" })).await?,
            ItemKind::Passkey => self.use_passkey(id).await?,
            ItemKind::Grant => {
                self.set_service(id, json!({})).await?;
                put(&format!("services/{id}/grant"), json!({ "domains": granted_domains(id) })).await?
            }
            ItemKind::Connector => post("connectors", json!({ "name": id, "services": [id] })).await?,
            ItemKind::Certificate => {
                let made = rcgen::generate_simple_self_signed([format!("{id}.test")])?;
                let pem = made.cert.pem() + &made.signing_key.serialize_pem();
                self.send(self.request(Method::PUT, &format!("certificates/{id}"), JSON, pem)).await?
            }
            ItemKind::Host => self.edit_hosts(|hosts| hosts.push(id.into())).await?,
            ItemKind::Setting => self.edit_pops(|pops| pops.push(id.into())).await?,
            ItemKind::Staged => {
                self.set_service(id, json!({})).await?;
                let definition =
                    format!("hosts = ['{id}.test']\norigins = ['http://{origin}']\ndebug = true");
                let body = json!({ "definition": definition, "pop": self.node.pop, "manual": true });
                post(&format!("services/{id}/staged"), body).await?
            }
            ItemKind::List => post("lists/shared", json!({ "add": [id] })).await?,
            ItemKind::Redirect => {
                post("lists/moved/redirects", json!({ "add": [format!("{id} /new")] })).await?
            }
            ItemKind::Ban => return self.provoke_ban(id).await.map(|()| id.to_owned()),
            ItemKind::Feed => {
                let body =
                    json!({ "urls": [format!("http://{origin}/demo/networks")], "refresh_ms": 3_600_000 });
                put(&format!("lists/{id}/feed"), body).await?
            }
            ItemKind::Function => self.deploy(id, &format!("'{id}'")).await?,
            ItemKind::Secret => put("functions/app/keeper", json!({ "secrets": { id: id } })).await?,
            ItemKind::Key => self.put_key(id).await?,
            ItemKind::Guarded => {
                self.put_waf_set(id).await?;
                let (waf, set) = (json!({ "waf": { "rules": id } }), format!("waf/rules/{id}"));
                tokio::join!(self.set_service(id, waf), rival.call(Method::DELETE, &set, Value::Null)).0?
            }
            ItemKind::Exclusion => {
                post("waf/exclusions/walled", json!({ "exclusions": [{ "rules": [1], "path": id }] })).await?
            }
            ItemKind::Blackhole => {
                put(&format!("blackholes/{id}"), json!({ "duration_ms": 86_400_000 })).await?
            }
            ItemKind::Invite => {
                let invite = post("invites", json!({ "reusable": true, "lifetime_ms": 86_400_000 })).await?;
                return Ok(invite["id"].as_str().context("the invite has no id")?.to_owned());
            }
        };
        Ok(id.to_owned())
    }

    /// `listed` is what [`Self::list`] has for the item.
    pub async fn delete(self, kind: ItemKind, id: &str, listed: &Value) -> Result<Value> {
        let below = |path: &str| (Method::DELETE, format!("{path}/{id}"), Value::Null);
        let (method, path, body) = match kind {
            ItemKind::Service | ItemKind::Guarded | ItemKind::Grant => below("services"),
            ItemKind::Connector => below("connectors"),
            ItemKind::Token => below("tokens"),
            ItemKind::Person | ItemKind::Passkey => below("team"),
            ItemKind::Certificate => below("certificates"),
            ItemKind::Host => return self.edit_hosts(|hosts| hosts.retain(|host| host != id)).await,
            ItemKind::Staged => (Method::POST, format!("services/{id}/staged/abort"), json!({})),
            ItemKind::List => (Method::POST, "lists/shared".to_owned(), json!({ "remove": [id] })),
            ItemKind::Ban => (Method::POST, "lists/banned".to_owned(), json!({ "remove": [id] })),
            ItemKind::Redirect => {
                (Method::POST, "lists/moved/redirects".to_owned(), json!({ "remove": [id] }))
            }
            ItemKind::Feed => below("lists"),
            ItemKind::Function => below("functions/app"),
            ItemKind::Secret => {
                (Method::PUT, "functions/app/keeper".to_owned(), json!({ "secrets": { id: null } }))
            }
            ItemKind::Key => below("kv/app/keys"),
            ItemKind::Exclusion => {
                let id = listed["id"].as_str().context("the exclusion has no id")?;
                (Method::DELETE, format!("waf/exclusions/walled/{id}"), Value::Null)
            }
            ItemKind::Blackhole => below("blackholes"),
            ItemKind::Invite => below("invites"),
            ItemKind::Setting => return self.edit_pops(|pops| pops.retain(|pop| pop != id)).await,
        };
        self.call(method, &path, body).await
    }

    /// The items by their ids.
    pub async fn list(self, kind: ItemKind) -> Result<BTreeMap<String, Value>> {
        let (path, array, id) = match kind {
            ItemKind::Service | ItemKind::Grant => ("services", "services", "/name"),
            ItemKind::Connector => ("connectors", "connectors", "/name"),
            ItemKind::Passkey => ("team", "people", "/name"),
            ItemKind::Token => ("tokens", "tokens", "/name"),
            ItemKind::Person => ("team", "sessions", "/name"),
            ItemKind::Certificate => ("certificates", "certificates", "/name"),
            ItemKind::Host => ("services/edited", "hosts", ""),
            ItemKind::Staged => ("staged", "staged", "/name"),
            ItemKind::List => ("lists/shared", "entries", "/entry"),
            ItemKind::Ban => ("lists/banned", "entries", "/entry"),
            ItemKind::Redirect => ("lists/moved", "entries", ""),
            ItemKind::Feed => ("lists", "lists", "/name"),
            ItemKind::Function => ("functions", "functions", "/name"),
            ItemKind::Secret => ("functions", "functions", ""),
            ItemKind::Key => ("kv/app/keys", "keys", "/name"),
            ItemKind::Guarded => ("waf", "services", "/name"),
            ItemKind::Exclusion => ("waf", "exclusions", "/exclusion/path"),
            ItemKind::Blackhole => ("blackholes", "blackholes", "/address"),
            ItemKind::Invite => ("invites", "invites", "/id"),
            ItemKind::Setting => ("settings/pops", "outline", ""),
        };
        let answer = self.get(path).await?;
        let mut items =
            if answer.status == 404 { Vec::new() } else { elements(&answer.json::<Value>()?[array]) };
        match kind {
            ItemKind::Secret => {
                items = items.iter().flat_map(|function| elements(&function["secrets"])).collect()
            }
            ItemKind::Staged => items.retain(|change| change["state"] != "aborted"),
            ItemKind::Invite => items.retain(|invite| invite["state"] != "revoked"),
            ItemKind::Setting => items = values_of(&items),
            ItemKind::Redirect => items = items.iter().filter_map(source_of).collect(),
            _ => {}
        }
        Ok(items
            .into_iter()
            .filter_map(|item| Some((item.pointer(id)?.as_str()?.to_owned(), item)))
            .collect())
    }

    /// Checks that a listed item has what it names.
    pub async fn works(self, kind: ItemKind, id: &str, listed: &Value) -> Result<()> {
        let answer = match kind {
            ItemKind::Function => {
                self.client.ask(&HttpRequest::get(self.node.http, "app.test", &format!("/{id}"))).await?
            }
            ItemKind::Key => self.get(&format!("kv/app/keys/{id}")).await?,
            ItemKind::Guarded if listed["set"]["rules"].is_null() => bail!("it lacks its WAF set"),
            ItemKind::Feed if listed["entries"] == 0 => bail!("it lacks its entries"),
            ItemKind::Passkey if listed["passkeys"][0]["used_at"].is_null() => {
                bail!("it has used no passkey")
            }
            ItemKind::Passkey if listed["issued"][0].is_null() => bail!("it has issued no token"),
            ItemKind::Grant => {
                let grant: Value = self.get(&format!("services/{id}/grant")).await?.json()?;
                ensure!(grant["domains"] == granted_domains(id), "it lacks its grant");
                return Ok(());
            }
            _ => return Ok(()),
        };
        ensure!(
            answer.body == id,
            "{}: {:.200}",
            answer.status,
            String::from_utf8_lossy(&answer.body).trim()
        );
        Ok(())
    }

    /// The kinds for whose shared record the node reports a conflict. Only a service, a setting or redirects may lose an edit that way.
    pub async fn conflicts(self) -> Result<Vec<String>> {
        let problems = elements(&self.get("status").await?.json::<Value>()?["diagnosis"]);
        let is_reported = |name: &str| {
            problems.iter().map(Value::to_string).any(|text| text.contains("Conflict") && text.contains(name))
        };
        let shared = [
            (ItemKind::Host, "edited"),
            (ItemKind::Setting, "setting/pops"),
            (ItemKind::Redirect, "redirect/moved"),
        ]
        .into_iter();
        Ok(shared.filter(|(_, name)| is_reported(name)).map(|(kind, _)| kind.name()).collect())
    }

    async fn set_service(self, name: &str, mut service: Value) -> Result<Value> {
        service["hosts"] = json!([format!("{name}.test")]);
        service["origins"] = json!([format!("http://{}", self.origin)]);
        self.call(Method::PUT, &format!("services/{name}"), service).await
    }

    async fn edit_hosts(self, edit: impl FnOnce(&mut Vec<Value>)) -> Result<Value> {
        let read = self.get("services/edited").await?;
        let mut hosts = elements(&read.json::<Value>()?["hosts"]);
        edit(&mut hosts);
        let body = json!({ "hosts": hosts, "origins": [format!("http://{}", self.origin)] });
        self.write_back("services/edited", &read, body).await
    }

    async fn edit_pops(self, edit: impl FnOnce(&mut Vec<Value>)) -> Result<Value> {
        let read = self.get("settings/pops").await?;
        let mut pops = values_of(&elements(&read.json::<Value>()?["outline"]));
        edit(&mut pops);
        let tables = Vec::from_iter(pops.iter().map(|pop| json!({ "pop": pop })));
        self.write_back("settings/pops", &read, json!({ "anycast": { "pops": tables } })).await
    }

    async fn write_back(self, path: &str, read: &HttpResponse, body: Value) -> Result<Value> {
        let mut request = self.request(Method::PUT, path, JSON, body.to_string());
        request.fields.extend(read.field("etag").map(|etag| ("if-match".to_owned(), etag.to_owned())));
        self.send(request).await
    }

    async fn deploy(self, name: &str, answer: &str) -> Result<Value> {
        let function = json!({
            "script": format!("export default {{ async fetch(request, env) {{ return new Response({answer}) }} }}"),
            "when": format!("http.request.uri.path eq \"/{name}\""),
            "kv": { "KEYS": "keys" },
        });
        self.call(Method::PUT, &format!("functions/app/{name}"), function).await
    }

    async fn put_key(self, key: &str) -> Result<Value> {
        self.send(self.request(
            Method::PUT,
            &format!("kv/app/keys/{key}"),
            "application/octet-stream",
            key.to_owned(),
        ))
        .await
    }

    async fn put_waf_set(self, name: &str) -> Result<Value> {
        let dir = tempfile::tempdir()?;
        std::fs::write(dir.path().join("rules.conf"), WAF_RULES)?;
        let tar = Command::new("tar")
            .args(["-czf", "-", "rules.conf"])
            .current_dir(&dir)
            .output()
            .context("tar")?;
        self.send(self.request(Method::PUT, &format!("waf/rules/{name}"), "application/gzip", tar.stdout))
            .await
    }

    async fn use_passkey(self, name: &str) -> Result<Value> {
        let device = Authenticator::random();
        let invitation = self.call(Method::POST, "team", json!({ "name": name, "role": "admin" })).await?;
        let first = self.post_from_browser(None, "session", json!({ "code": invitation["code"] })).await?;
        let first = first["token"].as_str();

        let begun = self.post_from_browser(first, "account/challenges", json!({})).await?;
        let credential = device.create(&begun["options"])?;
        let passkey = json!({ "label": name, "ceremony": begun["ceremony"], "credential": credential });
        self.post_from_browser(first, "account/passkeys", passkey).await?;

        let begun = self.post_from_browser(None, "sign-in/passkey", json!({})).await?;
        let proof = json!({ "ceremony": begun["ceremony"], "credential": device.get(&begun["options"]) });
        let second = self.post_from_browser(None, "session/passkey", proof).await?;
        let token = json!({ "name": format!("of-{name}"), "scopes": ["read"] });
        self.post_from_browser(second["token"].as_str(), "tokens", token).await
    }

    async fn post_from_browser(self, session: Option<&str>, path: &str, body: Value) -> Result<Value> {
        let mut request = self.request(Method::POST, path, JSON, body.to_string());
        request.host = authenticator::HOST.to_owned();
        request.fields.retain(|(name, _)| name != "authorization");
        request.fields.extend(session.map(|token| ("authorization".to_owned(), format!("Bearer {token}"))));
        self.send(request.field("origin", authenticator::ORIGIN)).await
    }

    /// A ban has no receipt. It counts as acknowledged once the node lists it.
    async fn provoke_ban(self, address: &str) -> Result<()> {
        let request =
            HttpRequest::get(self.node.http, "limited.test", "/demo/clock").field("x-forwarded-for", address);
        let mut is_limited = false;
        for _ in 0..BAN_POLLS {
            // A further request could ban the client again after its deletion.
            is_limited = is_limited || self.client.ask(&request).await?.status == 429;
            sleep(Duration::from_millis(400)).await;
            if self.list(ItemKind::Ban).await?.contains_key(address) {
                return Ok(());
            }
        }
        bail!("the client is not banned after {BAN_POLLS} polls")
    }

    async fn get(self, path: &str) -> Result<HttpResponse> {
        Ok(self.client.ask(&self.node.admin.ask(&format!("/v1/{path}"))).await?)
    }

    async fn call(self, method: Method, path: &str, body: Value) -> Result<Value> {
        self.send(self.request(
            method,
            path,
            JSON,
            if body.is_null() { String::new() } else { body.to_string() },
        ))
        .await
    }

    fn request(self, method: Method, path: &str, media: &str, body: impl Into<Bytes>) -> HttpRequest {
        let request = self.node.admin.ask(&format!("/v1/{path}")).field("content-type", media);
        HttpRequest { method, body: body.into(), ..request }
    }

    async fn send(self, request: HttpRequest) -> Result<Value> {
        let answer = self.client.ask(&request).await?;
        let text = format!("{}: {}", answer.status, String::from_utf8_lossy(&answer.body));
        let has_lost_its_set = answer.status == 422 && text.contains("waf.rules");
        let is_stale = answer.status == 412 || (answer.status == 409 && text.contains("\"conflict\""));
        ensure!(!is_stale && !has_lost_its_set, Conflict(text));
        ensure!(answer.status.is_success(), text);
        Ok(serde_json::from_slice(&answer.body).unwrap_or_default())
    }
}

fn elements(array: &Value) -> Vec<Value> {
    array.as_array().cloned().unwrap_or_default()
}

fn granted_domains(service: &str) -> Value {
    json!([format!("*.{service}.test"), format!("{service}.test")])
}

fn source_of(redirect: &Value) -> Option<Value> {
    Some(redirect["entry"].as_str()?.split(' ').next()?.into())
}

/// The values in lines of the form `key = value`.
fn values_of(lines: &[Value]) -> Vec<Value> {
    lines.iter().filter_map(|line| Some(line.as_str()?.split_once(" = ")?.1.into())).collect()
}
