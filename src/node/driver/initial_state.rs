//! The state with which a run starts, and the one step that writes it to the data directory.

use super::start::NodeSetup;
use crate::core::JoinSetting;
use crate::core::start::{AgentParts, SavedMembership};
use crate::core::{Agent, Identity, SearchInput, local};
use crate::host::edge;
use crate::model::remote_drains::DrainLedger;
use crate::model::{Generation, Instant, LocalState, NodeId, NodeName};
use crate::node::clock::{self, Clock};
use crate::node::joining::farewell::Farewell;
use crate::node::persist::commit_queue::INDEXES_AHEAD;
use crate::node::persist::former::{self, FormerName};
use crate::node::persist::start_plan::{DataDirContents, Lineage, StartPlan};
use crate::node::persist::{DataDir, DataDirError, HoldersFile, ReserveFile, Saved, StateAuthor};
use crate::view::index_after;
use std::collections::BTreeMap;
use std::net::SocketAddr;

pub(super) struct InitialState {
    pub(super) identity: Identity,
    /// `None` unless an earlier run saved its state.
    pub(super) last_generation: Option<Generation>,
    /// The version in the node's first record. It is the last run's version, which other members know.
    version: String,
    /// The view's index keeps rising across restarts: by the clock's microseconds, or by the saved limit if that is higher.
    pub(super) index_seed: u64,
    pub(super) local: LocalState,
    pub(super) address_book: Vec<SocketAddr>,
    pub(super) former: Vec<FormerName>,
    /// Leaves the cluster of the last run, if this one is in another.
    pub(super) farewell: Option<Farewell>,
    pub(super) drains: DrainLedger,
    /// Whether [`Self::commit`] failed to write a file, so that the loop has to try again.
    pub(super) is_unsaved: bool,
    /// These five follow what is on disk.
    pub(super) saved_former: Vec<FormerName>,
    pub(super) saved_drains: DrainLedger,
    join_setting: JoinSetting,
    pub(super) membership: SavedMembership,
    pub(super) holders: HoldersFile,
    pub(super) reserve: ReserveFile,
}

impl InitialState {
    pub(super) fn new(
        contents: DataDirContents,
        plan: &StartPlan,
        setup: &NodeSetup,
        addr: SocketAddr,
        clock: Clock,
    ) -> Self {
        let DataDirContents { saved, fact_table, former_names, membership, reserve, drains, .. } = contents;
        let (node, moment) = (&setup.node, clock.moment());
        let own = saved.as_ref().filter(|saved| saved.is_of(node));
        let stranger = saved.as_ref().filter(|saved| !saved.is_of(node));
        if let Some(saved) = stranger {
            tracing::warn!(
                written_by = saved.node,
                node = node.as_str(),
                services = saved.services(),
                "the data directory belongs to another node, as after a clone or a change of name: this node \
                 takes a new identifier and keeps the registrations; deregister services that do not run here"
            );
        }
        if saved.as_ref().is_some_and(Saved::predates_boot) {
            tracing::info!(
                "the host was rebooted, so checks of its processes are critical until their next result"
            );
        }

        let restore = |saved| HoldersFile::restore(saved, fact_table.as_ref(), moment);
        let (mut local, holders) = saved.as_ref().map(restore).unwrap_or_default();
        if stranger.is_some() {
            local::forget_results(&mut local, moment.now);
        }
        reserve.restore(&mut local, moment.now);

        let last_generation = saved.as_ref().map(|saved| saved.generation);
        let identity = Identity {
            cluster: setup.cluster.clone(),
            name: node.clone(),
            // Two nodes must not share an identifier.
            id: own.map_or_else(|| NodeId::from_random(edge::random()), |saved| saved.node_id),
            addr,
            generation: Generation::plausible_for_new_run(last_generation, moment.unix_ms),
            tags: setup.tags.clone(),
        };
        let (mut address_book, mut farewell) = (Vec::new(), None);
        if let Some(saved) = saved.as_ref().filter(|saved| !saved.address_book.is_empty()) {
            let book = saved.address_book.clone();
            if plan.lineage != Lineage::OtherCluster {
                address_book = book;
            } else if let (Some(cluster), Ok(name)) = (membership.cluster.clone(), NodeName::new(&saved.node))
            {
                let former = Identity { cluster, name, id: saved.node_id, tags: BTreeMap::new(), ..identity };
                farewell = Some(Farewell::new(
                    former,
                    setup.core.clone(),
                    book,
                    membership.keyring.clone(),
                    moment.now,
                ));
            }
        }
        if let Some(Ok(name)) = saved.as_ref().map(|saved| NodeName::new(&saved.node))
            && (stranger.is_some() || plan.lineage == Lineage::OtherCluster)
            && drains.of_node(name.key()).next().is_some()
        {
            tracing::warn!(former = %name, "remote drains do not follow this host to its new name or cluster");
        }
        let last_name = stranger.map(|saved| (saved.node.as_str(), saved.generation));
        let former = former::with_last(former_names.clone(), last_name, node);
        let fingerprint = join_fingerprint(setup);
        let is_proven =
            plan.lineage != Lineage::OtherCluster && own.and_then(Saved::proven_join) == Some(fingerprint);
        Self {
            join_setting: JoinSetting { fingerprint, is_proven, known: address_book.clone() },
            identity,
            last_generation,
            version: own.map_or(crate::VERSION, Saved::agent_version).to_owned(),
            index_seed: index_after(clock::unix_micros().max(reserve.index_limit())),
            local,
            address_book,
            former,
            farewell,
            drains: if plan.lineage == Lineage::OtherCluster {
                DrainLedger::default()
            } else {
                drains.clone()
            },
            is_unsaved: false,
            saved_former: former_names,
            saved_drains: drains,
            membership,
            holders,
            reserve,
        }
    }

    /// Saves the run before its first datagram. If peers knew a generation that is not on disk, the next run could choose the
    /// same one. A crash can come between any two writes, so their order is:
    ///
    /// 1. `former-names`, because only the old state has the latest of them.
    /// 2. `holders` and `state`; see [`HoldersFile::save_with_state`].
    /// 3. `remote-drains`, `passed-deadline`, `keyring`, `key-history`, `members` and `cluster`. Until the last one, the next start still
    ///    notices a move.
    /// 4. `reserve`, whose withdrawals the state has by now.
    pub(super) fn commit(
        &mut self,
        dir: &DataDir,
        plan: &StartPlan,
        clock: Clock,
    ) -> Result<(), DataDirError> {
        let generation = self.identity.generation;
        let author = StateAuthor {
            node: self.identity.name.clone(),
            node_id: self.identity.id,
            generation,
            version: self.version.clone(),
            boot_id: edge::boot_id(),
            proven_join: self.join_setting.is_proven.then_some(self.join_setting.fingerprint),
        };
        let state = Saved::new(author, &self.local, self.address_book.clone(), clock.moment());
        let membership = SavedMembership {
            keyring: plan.decision.keyring.clone(),
            key_history: plan.decision.key_history().cloned(),
            cluster: Some(self.identity.cluster.clone()),
            passed_deadline: plan.decision.passed_deadline(),
            members: Some(plan.members.clone()),
        };
        let written = dir
            .save_changed_former_names(&mut self.saved_former, &self.former)
            .and_then(|()| {
                self.holders.save_with_state(dir, (self.local.fact_table(), generation), || dir.save(&state))
            })
            .and_then(|()| dir.save_drains(&mut self.saved_drains, &self.drains))
            .and_then(|()| dir.save_membership(&mut self.membership, &membership));
        let result =
            self.reserve.follow(dir, written, Vec::new(), (generation, self.index_seed + INDEXES_AHEAD));
        self.is_unsaved = result.is_err() || !self.reserve.is_current();
        match result {
            // A returning node starts anyway, because its registrations are needed now.
            Err(error) if self.last_generation.is_some() => {
                tracing::error!(
                    %error,
                    "cannot write the state file; continuing with the saved state and refusing changes"
                );
                // A generation that does not follow the clock would be chosen again, and members would mix the tables of both
                // runs. They can tell a random one apart, and the next run moves past it.
                if generation.0 > clock::unix_millis() {
                    self.identity.generation.0 += 1 + u64::from(edge::random::<u16>());
                }
                Ok(())
            }
            result => result,
        }
    }

    /// Builds the protocol's state, and begins the search for the cluster's catalog.
    pub(super) fn build_agent(&self, plan: &StartPlan, setup: &NodeSetup, now: Instant) -> Agent {
        let config = setup
            .core
            .clone()
            .with_agent_version(&self.version)
            .with_join_program(!setup.join_programs.is_empty())
            .with_transient(setup.data_dir.is_none() && setup.addresses.bind.port() == 0);
        let parts = AgentParts {
            identity: self.identity.clone(),
            config,
            local: self.local.clone(),
            address_book: self.address_book.clone(),
            secret: edge::random(),
        };
        let mut agent = plan.decision.clone().build(parts, clock::unix_millis(), now);
        agent.set_join_setting(self.join_setting.clone());
        agent.handle_search(
            SearchInput::Begin { members: &plan.members, has_names: !setup.join.is_empty() },
            now,
        );
        if let (Some(generation), Lineage::Continues | Lineage::AfterOlderRelease) =
            (self.last_generation, plan.lineage)
        {
            agent.handle_search(SearchInput::Resume { generation, waits_briefly: plan.waits_briefly }, now);
        }
        if let (Some(transition), Some(_)) = (&plan.transition, agent.accepts_former_until()) {
            let (former, until) = (transition.describe(), &transition.until);
            tracing::warn!(former, %until, "datagrams of the former kind are accepted");
        }
        agent
    }
}

/// The order of the entries does not count.
fn join_fingerprint(setup: &NodeSetup) -> u64 {
    let addresses = setup.join.iter().map(ToString::to_string);
    let programs =
        setup.join_programs.iter().map(|program| format!("{} {}", program.name, program.args.join(" ")));
    addresses
        .chain(programs)
        .fold(0, |sum, entry| sum.wrapping_add(xxhash_rust::xxh3::xxh3_64(entry.as_bytes())))
}
