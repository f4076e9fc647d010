//! Checks the health of other CDNs, runs the policy of each service, and logs what changes.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use starling_origin::{HealthSettings, OriginSettings, Pool, PoolSettings};
use starling_proto::traffic::{Fitness, PopReport};
use starling_rum::{Scope, Speeds};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use crate::{
    Role, Settings, Share, Steering,
    policy::{Inputs, Policy, Shares},
    table::Plan,
};

/// One decision logs the changes of so many scopes.
const LOGGED_MAX: usize = 20;

/// Dropping it ends the health checks.
pub struct Driver {
    steering: Steering,
    tasks: TaskTracker,
    services: HashMap<Arc<str>, Steered>,
    /// A moving average.
    load_permille: Option<u64>,
}

#[derive(Default)]
struct Steered {
    policy: Policy,
    /// By URL, so that another price or name keeps what is known.
    checks: HashMap<String, Check>,
    shares: Shares,
}

struct Check {
    settings: HealthSettings,
    pool: Result<Pool, String>,
    /// Until then one failure counts, since the CDN may have been down before the first check.
    new_until_ms: u64,
    _stop: DropGuard,
}

impl Driver {
    pub fn new(steering: Steering, tasks: TaskTracker) -> Self {
        Self { steering, tasks, services: HashMap::new(), load_permille: None }
    }

    /// Decides for all steered services, and publishes the result.
    pub fn step(
        &mut self,
        services: &[(Arc<str>, Arc<Settings>)],
        speeds: &BTreeMap<String, Speeds>,
        pops: &[&PopReport],
        now_ms: u64,
    ) {
        let serving = || {
            pops.iter()
                .filter(|pop| pop.nodes > 0 && !matches!(pop.fitness, Fitness::Failed | Fitness::Draining))
        };
        let demand: u64 = pops.iter().map(|pop| pop.demand()).sum();
        let capacity: u64 = serving().map(|pop| pop.capacity).sum();
        if let Some(load) = demand.saturating_mul(1_000).checked_div(capacity) {
            self.load_permille = Some((self.load_permille.unwrap_or(load) * 7 + load) / 8);
        }
        let own_problem = serving().next().is_none().then(|| "no PoP serves".to_owned());
        let (mut before, no_speeds, mut plans) =
            (std::mem::take(&mut self.services), Speeds::new(), Vec::new());
        for (service, settings) in services {
            let mut steered = before.remove(service).unwrap_or_default();
            let mut problems = steered.check(settings, &self.tasks, now_ms);
            let own = settings.cdns.iter().find(|cdn| cdn.is_own());
            problems.extend(own.map(|cdn| cdn.name.clone()).zip(own_problem.clone()));
            let healthy: Vec<_> = settings.cdns.iter().map(|cdn| !problems.contains_key(&cdn.name)).collect();
            let speeds = speeds.get(&**service).unwrap_or(&no_speeds);
            let inputs = Inputs { healthy: &healthy, speeds, load_permille: self.load_permille.unwrap_or(0) };
            let shares = steered.policy.decide(settings, &inputs, now_ms);
            let plan =
                Plan { service: Arc::clone(service), settings: Arc::clone(settings), shares, problems };
            log_changes(&steered.shares, &plan);
            steered.shares.clone_from(&plan.shares);
            self.services.insert(Arc::clone(service), steered);
            plans.push(plan);
        }
        self.steering.publish(plans);
    }
}

impl Steered {
    /// Returns why each unhealthy CDN is so.
    fn check(&mut self, settings: &Settings, tasks: &TaskTracker, now_ms: u64) -> BTreeMap<String, String> {
        let others = || {
            settings
                .cdns
                .iter()
                .filter(|cdn| !cdn.is_own())
                .filter_map(|cdn| Some((&cdn.name, cdn.url.as_ref()?)))
        };
        self.checks
            .retain(|url, check| check.settings == settings.health && others().any(|(_, used)| used == url));
        let problem = |(name, url): (&String, &String)| {
            let check = self
                .checks
                .entry(url.clone())
                .or_insert_with(|| Check::start(url, &settings.health, tasks, now_ms));
            Some((name.clone(), check.problem(now_ms)?))
        };
        others().filter_map(problem).collect()
    }
}

impl Check {
    fn start(url: &str, settings: &HealthSettings, tasks: &TaskTracker, now_ms: u64) -> Self {
        let origins = vec![OriginSettings { url: url.to_owned(), ..OriginSettings::default() }];
        let pool =
            Pool::new(PoolSettings { origins, health: Some(settings.clone()), ..PoolSettings::default() });
        let stop = CancellationToken::new();
        pool.iter().for_each(|pool| pool.spawn_health_checks(tasks, stop.clone()));
        let new_for = (settings.interval.max(settings.timeout)).saturating_mul(settings.unhealthy_after + 1);
        Self {
            settings: settings.clone(),
            pool: pool.map_err(|error| error.to_string()),
            new_until_ms: now_ms.saturating_add(new_for.as_millis().try_into().unwrap_or(u64::MAX)),
            _stop: stop.drop_guard(),
        }
    }

    fn problem(&self, now_ms: u64) -> Option<String> {
        let health = match &self.pool {
            Ok(pool) => pool.health().pop()?,
            Err(error) => return Some(error.clone()),
        };
        let is_down = !health.healthy || (health.problem.is_some() && now_ms < self.new_until_ms);
        is_down.then(|| health.problem.as_deref().unwrap_or("too few checks have passed yet").to_owned())
    }
}

/// A scope that follows the world before and after a change has no line of its own.
fn log_changes(before: &Shares, plan: &Plan) {
    let outline = |shares: &Shares, scope: &Scope| {
        let shares = shares.get(scope).or(shares.get(&Scope::World)).into_iter().flatten();
        shares.map(|share| (share.cdn.clone(), share.permille)).collect::<BTreeMap<_, _>>()
    };
    let is_own = |shares: &Shares, scope: &Scope| outline(shares, scope) != outline(shares, &Scope::World);
    let ended = before.keys().filter(|scope| !plan.shares.contains_key(scope));
    let changed = plan.shares.keys().chain(ended).filter(|scope| {
        outline(before, scope) != outline(&plan.shares, scope)
            && (**scope == Scope::World || is_own(before, scope) || is_own(&plan.shares, scope))
    });
    for scope in changed.take(LOGGED_MAX) {
        let shares = plan.shares.get(scope).or(plan.shares.get(&Scope::World)).into_iter().flatten();
        let shares: Vec<_> = shares.map(|share| explain(share, plan)).collect();
        tracing::info!(service = &*plan.service, visitors = %scope, "the shares of the CDNs change: {}", shares.join("; "));
    }
}

fn explain(share: &Share, plan: &Plan) -> String {
    let cdn = plan.settings.cdns.iter().find(|cdn| cdn.name == share.cdn);
    let price = cdn.map_or(0.0, |cdn| cdn.price_per_gb);
    let why = match (share.role, share.p75_ms) {
        (Role::Preferred, _) => format!("preferred at {price} per GB"),
        (Role::Standby, _) => format!("standby at {price} per GB"),
        (Role::Committed, _) => "its commitment".to_owned(),
        (Role::Full, _) => "no capacity for more".to_owned(),
        (Role::Slow, Some(ms)) => format!("slow with {ms} ms"),
        (Role::Slow, None) => "slow".to_owned(),
        (Role::Down, _) => format!("down: {}", plan.problems.get(&share.cdn).map_or("", String::as_str)),
    };
    format!("{} {} % ({why})", share.cdn, f64::from(share.permille) / 10.0)
}
