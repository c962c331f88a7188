//! The brake (rule 14): removals that no user asked for wait for a confirmation when they are many at once.
//!
//! Counts, per cluster, the Applications that would lose a component there although no request named that: a label was
//! removed, a selector matches no more. More than ten works and a tenth of the cluster within ten minutes are held, all of
//! them, until the Cluster carries the digest of exactly that set.
//!
//! What a user has asked for or confirmed is part of the Application's placement ([`Placement::allowed`]). It ends with the
//! removal: when that is complete, or when the component is to stay after all. Must never: let a confirmation apply to
//! anything that was not shown with it.
//!
//! [`Placement::allowed`]: crate::model::Placement::allowed

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    flow::brake::{WINDOW_MS, is_mass_removal},
    kinds::cluster::CONFIRM_ANNOTATION,
    model::{Digest, Uid, placement::AllowedRemovals},
};

/// Applications that a message names.
const NAMES_MAX: usize = 5;

/// Components by what they are removed from: clusters for one Application, Applications for one cluster.
pub type Losses = BTreeMap<Uid, BTreeSet<String>>;

#[derive(Debug, Default)]
pub struct Brake {
    /// Cluster → removals that wait, by Application.
    held: BTreeMap<Uid, Losses>,
    /// Cluster → Application → when its removal was allowed for being one of few.
    recent: BTreeMap<Uid, BTreeMap<Uid, u64>>,
    /// Application → removals that a user has just confirmed: its next placement contains them. A leader that takes over
    /// before that is stored asks again.
    confirmed: BTreeMap<Uid, AllowedRemovals>,
}

impl Brake {
    /// The cluster is gone, and all that was to be removed from it.
    pub fn forget(&mut self, cluster: &Uid) {
        self.held.remove(cluster);
        self.recent.remove(cluster);
    }

    /// Judges what Applications are about to lose in `cluster`, of `works` that it has. Afterwards [`Brake::holds`] tells
    /// which of them wait.
    pub fn judge(&mut self, now_ms: u64, cluster: &Uid, losing: Losses, works: usize) {
        let mut waiting = self.held.remove(cluster).unwrap_or_default();
        for (application, components) in losing {
            waiting.entry(application).or_default().extend(components);
        }
        let recent = self.recent.entry(cluster.clone()).or_default();
        recent.retain(|_, at_ms| now_ms.saturating_sub(*at_ms) < WINDOW_MS);
        let count = recent.keys().chain(waiting.keys()).collect::<BTreeSet<_>>().len();
        match is_mass_removal(count, works) {
            true => drop(self.held.insert(cluster.clone(), waiting)),
            false => recent.extend(waiting.into_keys().map(|application| (application, now_ms))),
        }
    }

    pub fn holds(&self, cluster: &Uid, application: &Uid) -> bool {
        self.held.get(cluster).is_some_and(|held| held.contains_key(application))
    }

    /// Clusters in which removals of the Application wait.
    pub fn clusters_of(&self, application: &Uid) -> BTreeSet<Uid> {
        self.held.keys().filter(|cluster| self.holds(cluster, application)).cloned().collect()
    }

    /// Allows the removals that wait in a cluster, if `digest` is of exactly these. Returns their Applications, which are
    /// to be decided again.
    pub fn confirm(&mut self, cluster: &Uid, digest: &str, author: &str) -> Option<BTreeSet<Uid>> {
        self.held.get(cluster).filter(|held| digest_of(held) == digest)?;
        let held = self.held.remove(cluster)?;
        let applications = held.keys().cloned().collect();
        for (application, components) in held {
            let known = self.confirmed.entry(application).or_default().entry(cluster.clone()).or_default();
            known.extend(components.into_iter().map(|component| (component, author.to_owned())));
        }
        Some(applications)
    }

    /// The user who has just confirmed that a component leaves a cluster.
    pub fn confirmed(&self, application: &Uid, cluster: &Uid, component: &str) -> Option<&String> {
        self.confirmed.get(application)?.get(cluster)?.get(component)
    }

    /// Takes over the last decision about an Application: what is no longer to be removed waits for nothing, and a
    /// confirmation of it ends. Returns the clusters where less waits now.
    pub fn on_decision(&mut self, application: &Uid, allowed: &AllowedRemovals, losses: &Losses) -> Vec<Uid> {
        if let Some(confirmed) = self.confirmed.get_mut(application) {
            confirmed.retain(|cluster, components| {
                components.retain(|name, _| allowed.get(cluster).is_some_and(|allowed| allowed.contains_key(name)));
                !components.is_empty()
            });
            if confirmed.is_empty() {
                self.confirmed.remove(application);
            }
        }
        let mut changed = Vec::new();
        for (cluster, held) in &mut self.held {
            let Some(components) = held.get_mut(application) else { continue };
            let before = components.len();
            components.retain(|name| losses.get(cluster).is_some_and(|lost| lost.contains(name)));
            if components.len() < before {
                changed.push(cluster.clone());
            }
            if components.is_empty() {
                held.remove(application);
            }
        }
        self.held.retain(|_, held| !held.is_empty());
        changed
    }

    /// Describes the removals that wait in a cluster, and how to confirm them. `name_of` names an Application.
    pub fn words(
        &self,
        cluster: &Uid,
        name: &str,
        works: usize,
        name_of: impl Fn(&Uid) -> Option<String>,
    ) -> Option<String> {
        let held = self.held.get(cluster)?;
        let mut names: Vec<String> = held.keys().filter_map(name_of).take(NAMES_MAX).collect();
        names.sort();
        let more = if names.len() < held.len() { ", …" } else { "" };
        Some(format!(
            "{} of {works} Applications would be removed from the cluster ({}{more}), and no request named them; to \
             confirm exactly these removals: kubectl annotate --overwrite cluster {name} {CONFIRM_ANNOTATION}={}",
            held.len(),
            names.join(", "),
            digest_of(held)
        ))
    }
}

/// Names a set of removals; another set has another name.
fn digest_of(removals: &Losses) -> String {
    let lines =
        removals.iter().flat_map(|(uid, components)| components.iter().map(move |name| format!("{uid} {name}\n")));
    Digest::of(lines.collect::<String>().as_bytes()).to_string()[..16].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn losing(range: std::ops::Range<usize>) -> Losses {
        range.map(|n| (Uid::from(format!("app-{n:03}")), ["web".to_owned()].into())).collect()
    }

    fn held(brake: &Brake) -> usize {
        brake.held.get(&"eu".into()).map_or(0, BTreeMap::len)
    }

    fn digest(brake: &Brake) -> String {
        digest_of(&brake.held[&"eu".into()])
    }

    #[test]
    fn ten_works_or_a_tenth_of_the_cluster_may_go() {
        let mut brake = Brake::default();
        brake.judge(0, &"eu".into(), losing(0..10), 20);
        assert_eq!(held(&brake), 0);
        let mut brake = Brake::default();
        brake.judge(0, &"eu".into(), losing(0..20), 200);
        assert_eq!(held(&brake), 0);
        brake.judge(1, &"eu".into(), losing(20..21), 200);
        assert_eq!(held(&brake), 1, "the one that makes it too many within ten minutes");
        let mut brake = Brake::default();
        brake.judge(0, &"eu".into(), losing(0..11), 20);
        assert_eq!(held(&brake), 11);
    }

    #[test]
    fn only_that_very_set_is_confirmed() {
        let (mut brake, eu) = (Brake::default(), Uid::from("eu"));
        brake.judge(0, &eu, losing(0..12), 20);
        let shown = digest(&brake);
        brake.judge(1, &eu, losing(0..13), 20);
        assert_eq!((brake.confirm(&eu, &shown, "ann"), held(&brake)), (None, 13), "one more came");
        let shown = digest(&brake);
        brake.judge(2, &eu, [("app-004".into(), ["api".to_owned()].into())].into(), 20);
        assert_eq!((brake.confirm(&eu, &shown, "ann"), held(&brake)), (None, 13), "another component came");
        let shown = digest(&brake);
        assert_eq!(brake.confirm(&eu, &shown, "ann").map(|applications| applications.len()), Some(13));
        let author = |brake: &Brake, component| brake.confirmed(&"app-004".into(), &eu, component).cloned();
        assert_eq!((held(&brake), author(&brake, "api").as_deref(), author(&brake, "db")), (0, Some("ann"), None));
        assert_eq!(brake.confirm(&eu, &shown, "ann"), None, "once");
    }

    #[test]
    fn a_decision_ends_what_is_not_to_be_removed_any_more() {
        let (mut brake, eu, app) = (Brake::default(), Uid::from("eu"), Uid::from("app-004"));
        brake.judge(0, &eu, losing(0..12), 20);
        let losses = Losses::from([(eu.clone(), ["web".to_owned()].into())]);
        assert!(brake.on_decision(&app, &AllowedRemovals::new(), &losses).is_empty());
        let shown = digest(&brake);
        brake.confirm(&eu, &shown, "ann");
        let allowed = AllowedRemovals::from([(eu.clone(), [("web".to_owned(), "ann".to_owned())].into())]);
        brake.on_decision(&app, &allowed, &Losses::new());
        assert!(brake.confirmed(&app, &eu, "web").is_some(), "it may not be stored yet");
        brake.on_decision(&app, &AllowedRemovals::new(), &Losses::new());
        assert_eq!(brake.confirmed(&app, &eu, "web"), None);
        brake.judge(0, &eu, losing(0..12), 20);
        assert_eq!((brake.on_decision(&app, &AllowedRemovals::new(), &Losses::new()), held(&brake)), (vec![eu], 11));
    }

    #[test]
    fn the_window_passes() {
        let mut brake = Brake::default();
        brake.judge(0, &"eu".into(), losing(0..10), 50);
        brake.judge(WINDOW_MS, &"eu".into(), losing(10..20), 50);
        assert_eq!(held(&brake), 0);
        brake.judge(WINDOW_MS + 1, &"eu".into(), losing(20..21), 50);
        assert_eq!(held(&brake), 1);
    }
}
