//! Reads the data directory, and decides without further I/O what the next run makes of it.
//!
//! A reboot is detected through Linux's boot ID, so a wrong clock does not matter. Containers share their host's boot ID. On macOS,
//! which lacks this ID, check results survive a reboot.

use crate::core::start::{SavedMembership, StartDecision, WantedMembership};
use crate::model::RememberedMember;
use crate::model::remote_drains::DrainLedger;
use crate::node::StartError;
use crate::node::joining::transition::TransitionPlan;
use crate::node::persist::former::FormerName;
use crate::node::persist::{DataDir, DataDirError, ReserveFile, Saved, SavedFactTable};
use crate::node::start::NodeSetup;
use std::path::Path;

/// What earlier runs have left. The saved catalog is large, so it is read only if the plan trusts it.
#[derive(Debug, Default)]
pub(in crate::node) struct DataDirContents {
    pub(in crate::node) saved: Option<Saved>,
    pub(in crate::node) fact_table: Option<SavedFactTable>,
    pub(in crate::node) former_names: Vec<FormerName>,
    pub(in crate::node) membership: SavedMembership,
    pub(in crate::node) reserve: ReserveFile,
    pub(in crate::node) drains: DrainLedger,
    /// Also if the file was damaged.
    had_keyring: bool,
    /// The state comes from a release that updates neither `members` nor `catalog`.
    is_from_older_release: bool,
    /// There is a state, which a start would not use.
    is_unreadable: bool,
}

impl DataDirContents {
    /// Reads what a plan depends on, without the lock and without changing anything.
    fn peek(path: &Path) -> Result<Self, DataDirError> {
        let membership = DataDir::peek_membership(path)?;
        // A start would set a damaged state aside.
        let saved = DataDir::peek(path);
        let (is_unreadable, saved) = (saved.is_err(), saved.unwrap_or_default());
        let is_from_older_release = saved.as_ref().is_some_and(Saved::predates_boot_ids);
        Ok(Self {
            saved,
            membership,
            had_keyring: DataDir::has_keyring(path),
            is_from_older_release,
            is_unreadable,
            ..Self::default()
        })
    }

    /// Sets damaged files aside.
    pub(in crate::node) fn load(dir: &DataDir) -> Result<Self, DataDirError> {
        let saved = dir.load()?;
        Ok(Self {
            fact_table: dir.load_fact_table()?,
            had_keyring: DataDir::has_keyring(dir.path()),
            membership: dir.load_membership()?,
            drains: dir.load_drains()?,
            former_names: dir.load_former_names()?,
            reserve: ReserveFile::load(dir, saved.as_ref().map(|saved| saved.generation)),
            is_from_older_release: saved.as_ref().is_some_and(Saved::predates_boot_ids),
            is_unreadable: false,
            saved,
        })
    }
}

/// How this run relates to the one that saved the state. Only a run that continues it trusts `members` and `catalog`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Lineage {
    Continues,
    AfterOlderRelease,
    /// The host was cloned or renamed.
    OtherNode,
    OtherCluster,
}

#[derive(Debug)]
pub(in crate::node) struct StartPlan {
    pub(in crate::node) decision: StartDecision,
    pub(in crate::node) transition: Option<TransitionPlan>,
    pub(in crate::node) lineage: Lineage,
    /// The members to wait for.
    pub(in crate::node) members: Vec<RememberedMember>,
    /// The last run had no peers, or it is unknown which of its addresses were live.
    pub(in crate::node) waits_briefly: bool,
    /// The cluster in which the last run had peers, if this one is in another.
    pub(in crate::node) moved_from: Option<String>,
}

impl StartPlan {
    pub(in crate::node) fn new(
        contents: &DataDirContents,
        setup: &NodeSetup,
        unix_ms: u64,
    ) -> Result<Self, StartError> {
        let DataDirContents { saved, membership, .. } = contents;
        let book = saved.as_ref().map_or(&[][..], |saved| &saved.address_book);
        let was_plain = !book.is_empty() && !contents.had_keyring;
        let has_same_name = membership.cluster.as_ref().is_none_or(|name| *name == setup.cluster);
        let mut transition = setup.transition.clone();
        // With links, `allow_plaintext` may be meant for them alone.
        if was_plain
            && has_same_name
            && setup.allow_plaintext
            && !setup.keys.is_empty()
            && setup.links.links.is_empty()
        {
            transition.get_or_insert_with(TransitionPlan::for_first_key);
        }
        let bind = setup.addresses.bind;
        let wanted = WantedMembership {
            cluster: setup.cluster.clone(),
            keys: setup.keys.clone(),
            allows_plaintext: bind.ip().is_loopback() || setup.allow_plaintext,
            former: transition.as_ref().map(TransitionPlan::settings),
        };
        let decision = StartDecision::new(membership, &wanted, unix_ms);
        if decision.keyring.is_none() && !wanted.allows_plaintext {
            return Err(StartError::Plaintext(bind));
        }

        let lineage = match saved {
            _ if !decision.keeps_address_book => Lineage::OtherCluster,
            Some(saved) if !saved.is_of(&setup.node) => Lineage::OtherNode,
            Some(_) if contents.is_from_older_release => Lineage::AfterOlderRelease,
            Some(_) | None => Lineage::Continues,
        };
        let members = match (lineage, &membership.members) {
            (Lineage::OtherCluster, _) => Vec::new(),
            (Lineage::Continues, Some(members)) => members.clone(),
            _ => book.iter().copied().map(RememberedMember::at).collect(),
        };
        let is_own = saved.is_some() && matches!(lineage, Lineage::Continues | Lineage::AfterOlderRelease);
        Ok(Self {
            waits_briefly: is_own && members.iter().all(|member| member.key.is_none()),
            moved_from: membership.cluster.clone().filter(|_| decision.has_moved && !book.is_empty()),
            decision,
            transition,
            lineage,
            members,
        })
    }
}

/// The plan of the next start, for operators.
pub(crate) struct StartPreview {
    /// Follows "the next start".
    pub(crate) summary: String,
    /// The cluster with other members that the host would leave.
    pub(crate) leaves: Option<String>,
}

impl StartPreview {
    pub(crate) fn new(setup: &NodeSetup) -> Result<Self, StartError> {
        let contents = setup.data_dir.as_deref().map(DataDirContents::peek).transpose()?.unwrap_or_default();
        let plan = StartPlan::new(&contents, setup, crate::node::clock::unix_millis())?;
        let state = match (&contents.saved, plan.lineage) {
            (None, _) if contents.is_unreadable => {
                "no registrations (the saved ones are unreadable)".to_owned()
            }
            (None, _) => "no saved state".to_owned(),
            (Some(_), Lineage::Continues) => "its saved state".to_owned(),
            (Some(_), Lineage::AfterOlderRelease) => {
                "the registrations and addresses of an older release".to_owned()
            }
            (Some(saved), Lineage::OtherNode) => {
                format!("the registrations and addresses of node {}", saved.node)
            }
            (Some(_), Lineage::OtherCluster) => "only its saved registrations".to_owned(),
        };
        let key = match &plan.decision.keyring {
            Some(ring) => format!("key {}", ring.primary().id()),
            None => "no key".to_owned(),
        };
        let awaited = match plan.members.len() {
            0 if setup.join.is_empty() && setup.join_programs.is_empty() => "nobody".to_owned(),
            0 => "the other hosts in `join`".to_owned(),
            1 => "1 known member".to_owned(),
            count => format!("{count} known members"),
        };
        let had_peers = contents.membership.members.as_ref().is_none_or(|members| !members.is_empty());
        let loses_network = setup.addresses.bind.ip().is_loopback()
            && plan.members.iter().any(|member| !member.addr.ip().is_loopback());
        let other_key = plan.decision.awaited().first().map(|key| {
            format!(
                "; the key file is unrelated, so it drops its saved catalog and looks for hosts with key {}",
                key.id()
            )
        });
        Ok(Self {
            summary: format!(
                "runs as {} in cluster {} with {key} and {state}, and waits for {awaited}{}{}",
                setup.node,
                setup.cluster,
                if loses_network { ", which it cannot reach from a loopback address" } else { "" },
                other_key.unwrap_or_default()
            ),
            leaves: contents
                .membership
                .cluster
                .filter(|_| loses_network || (plan.lineage == Lineage::OtherCluster && had_peers)),
        })
    }
}
