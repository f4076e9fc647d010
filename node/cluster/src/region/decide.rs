//! The task that owns the group's [`Decider`]. It gathers the facts, and carries out the actions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{OptionFuture, join_all},
};
use openraft::ChangeMembers;
use starling_base::{
    clock,
    simulation::{InjectedBug, RareBranch, has_bug, hosted, reach},
};
use starling_proto::{
    NodeId,
    group::{
        Action, Answer, Decider, Facts, Fitness, Input, Note, Question, RaftFacts, Standing, State, Step,
    },
    pace::Timer,
    purge::Version,
};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{
    member::{Ended, Member, Running},
    types::{end, id_and_epoch},
    wire::{Request, Response, ask},
};

pub(super) const TICK: Duration = Duration::from_millis(250);

impl Member {
    /// Returns only if this node must drop its Raft log.
    pub async fn decide(
        &self,
        decider: &mut Decider,
        notes: &mut mpsc::Receiver<Note>,
        running: &Running,
    ) -> Ended {
        let (mut ticks, mut action) = (clock::ticks(TICK), None);
        let mut change = None::<AbortOnDropHandle<bool>>;
        loop {
            let known = decider.known();
            let (next, ticks) = (action.take(), &mut ticks);
            let mut step = std::pin::pin!(async move {
                let outcome = OptionFuture::from(next.map(|action| self.carry_out(action, running))).await;
                let input = match outcome.flatten() {
                    Some(input) => input,
                    None => ticks.tick().map(|_| Input::Tick).await,
                };
                (input, self.exact_facts(running, known).await)
            });
            let (input, facts) = loop {
                let note = tokio::select! {
                    biased;
                    Some(note) = notes.recv() => note,
                    Some(done) = OptionFuture::from(change.as_mut()) => {
                        change = None;
                        Note::ChangeEnded { is_done: done.unwrap_or(false) }
                    }
                    stepped = &mut step => break stepped,
                };
                self.apply(decider, note);
            };

            action = decider.handle(input, &facts);
            change.take_if(|_| !decider.is_changing());
            // Each call wakes Raft.
            let (config, may_campaign) = (running.raft.runtime_config(), decider.decided().may_campaign);
            if config.is_elect_enabled() != may_campaign {
                config.elect(may_campaign);
            }
            self.show(decider);
            match &action {
                Some(Action::Leave) => return Ended::Dismissed,
                Some(Action::ResetLog) => return Ended::Overwritten,
                Some(Action::Abandon(empty)) => {
                    let region = &self.settings.region;
                    tracing::error!(%region, ?empty, "voters of the region's group lost their disks, so the group is abandoned");
                }
                Some(action) => change = self.begin_change(action, &facts, running).or(change),
                None => {}
            }
        }
    }

    /// Tells the deciding task. The queue fills only while Raft is down, and then drops the note.
    pub fn note(&self, note: Note) {
        let _ = self.notes.try_send(note);
    }

    pub fn apply(&self, decider: &mut Decider, note: Note) {
        decider.note(note, self.now());
        self.show(decider);
    }

    fn show(&self, decider: &Decider) {
        let new = decider.decided();
        self.decided.send_if_modified(|shown| (shown != new).then(|| shown.clone_from(new)).is_some());
        self.observe_group(new.latest_group);
    }

    /// Records that this group exists. It supersedes older ones.
    pub fn observe_group(&self, group_id: u64) {
        self.superseded.send_if_modified(|known| std::mem::replace(known, group_id.max(*known)) < group_id);
    }

    /// The facts without the promise. The end of the log may lag.
    pub fn facts(&self, running: &Running) -> Facts {
        let (known, leads, is_led) =
            (self.known_head(), running.leads(), running.is_led(self.settings.election));
        let mut raft = running.with_metrics(|metrics| {
            let (membership, last) =
                (metrics.membership_config.membership(), metrics.last_log_index.unwrap_or_default());
            let reached =
                metrics.replication.iter().flatten().filter_map(|(id, at)| Some((*id, at.as_ref()?.index)));
            RaftFacts {
                group_id: id_and_epoch(membership).map(|(group_id, _)| group_id),
                epoch: id_and_epoch(membership).map_or(0, |(_, epoch)| epoch),
                term: metrics.current_term,
                leads,
                leader: metrics.current_leader.filter(|leader| is_led && (leads || *leader != metrics.id)),
                end: end(metrics),
                voters: membership.get_joint_config().clone(),
                learners: membership.non_write_voter_ids().collect(),
                pops: membership.nodes().map(|(id, info)| (*id, info.pop.clone())).collect(),
                lags: reached.map(|(id, index)| (id, last.saturating_sub(index))).collect(),
                is_newcomer: running.is_newcomer.load(Relaxed),
                promise: None,
                promised: running.promised.load(Relaxed),
            }
        });
        let applied = self.log.applied();
        if raft.group_id.is_none() {
            let catalog = self.log.catalog();
            let last = catalog.shields().filter(|(region, ..)| **region == self.settings.region);
            raft.voters = vec![last.flat_map(|(.., shields)| &shields.0).map(|voter| voter.node).collect()];
        }
        let fitness = Fitness { is_stalled: self.is_stalled(), ..self.fitness.lock().clone() };
        Facts {
            now: self.now(),
            wall_ms: self.clock.wall_ms(),
            peers: self.peers(),
            known,
            applied,
            raft,
            fitness,
        }
    }

    async fn exact_facts(&self, running: &Running, known: Option<Version>) -> Facts {
        let seems_short = running.with_metrics(|metrics| end(metrics).is_some_and(|end| Some(end) < known));
        let exact_end = OptionFuture::from(seems_short.then(|| running.end())).await;
        let promise = running.held_promise.lock().await;
        let mut facts = self.facts(running);
        facts.raft.promise = promise.clone();
        facts.raft.end = facts.raft.end.max(exact_end.flatten());
        facts
    }

    /// Returns the outcome of an action that has one.
    async fn carry_out(&self, action: Action, running: &Running) -> Option<Input> {
        match action {
            Action::Ask(question, nodes) => {
                return Some(Input::Answers(question, self.ask_all(question, nodes).await));
            }
            Action::ConfirmLead => {
                let leads = has_bug(InjectedBug::DeposedLeadersDeclareLoss)
                    || running.confirm_lead(self.settings.election).await.is_some();
                return leads.then_some(Input::LeadConfirmed);
            }
            Action::StepDown => self.step_down().await,
            Action::Found(promise, voters) => self.found(running, promise, voters).await,
            Action::TakeBack(epoch) => running.take_back(epoch).await,
            // The deciding task sees to these itself.
            Action::Change(_)
            | Action::BeginEpoch(_)
            | Action::Abandon(_)
            | Action::Leave
            | Action::ResetLog => {}
        }
        None
    }

    /// Begins the change of the membership that an action asks for, if any.
    fn begin_change(
        &self,
        action: &Action,
        facts: &Facts,
        running: &Running,
    ) -> Option<AbortOnDropHandle<bool>> {
        let (region, group_id) = (self.settings.region.clone(), facts.raft.group_id?);
        let change = match action {
            Action::Change(step) => {
                tracing::info!(%region, ?step, "the group changes");
                match step {
                    Step::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(voters.clone()),
                    Step::RemoveLearner(node) => ChangeMembers::RemoveNodes([*node].into()),
                    Step::AddLearners(nodes) => {
                        ChangeMembers::AddNodes(self.member_infos(nodes, group_id, facts.raft.epoch))
                    }
                }
            }
            &Action::BeginEpoch(epoch) => {
                tracing::error!(%region, epoch, "entries of the region's log are lost, so a new epoch begins");
                reach(RareBranch::NewEpoch);
                let config = running.with_metrics(|metrics| metrics.membership_config.clone());
                let mut members =
                    BTreeMap::from_iter(config.membership().nodes().map(|(id, info)| (*id, info.clone())));
                members.values_mut().for_each(|info| (info.group_id, info.epoch) = (group_id, epoch));
                ChangeMembers::SetNodes(members)
            }
            _ => return None,
        };
        let raft = running.raft.clone();
        Some(AbortOnDropHandle::new(self.tasks.spawn(hosted(async move {
            let changed = raft.change_membership(change, true).await;
            changed.inspect_err(|error| tracing::info!(%region, %error, "the group did not change")).is_ok()
        }))))
    }

    async fn ask_all(&self, question: Question, nodes: BTreeSet<NodeId>) -> BTreeMap<NodeId, Answer> {
        let answers = nodes.into_iter().filter(|node| *node != self.settings.me).map(async |node| {
            let state = OptionFuture::from(question.needs_state().then(|| self.state(node)));
            let standing = OptionFuture::from(question.needs_standing().then(|| self.standing(node)));
            let (state, standing) = tokio::join!(state, standing);
            (node, Answer { state: state.flatten(), standing: standing.flatten() })
        });
        join_all(answers).await.into_iter().collect()
    }

    /// `None` if the node does not answer.
    pub async fn ask(&self, node: NodeId, request: &Request) -> Option<Response> {
        ask(&*self.wire, node, request, self.wire.pace(Some(node)).of(Timer::Call)).await.ok()
    }

    pub async fn state(&self, node: NodeId) -> Option<State> {
        let Response::State(state) = self.ask(node, &Request::State).await? else { return None };
        Some(state)
    }

    /// An earlier release has no objections.
    async fn standing(&self, node: NodeId) -> Option<Standing> {
        let within = self.wire.pace(Some(node)).stretched(self.settings.election / 2);
        match ask(&*self.wire, node, &Request::Standing, within).await.ok()? {
            Response::Standing(standing) => Some(standing),
            _ => Some(Standing::default()),
        }
    }
}
