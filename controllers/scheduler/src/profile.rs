//! The plugins of one scheduler name, by extension point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::config::file::{PluginRef, PluginSet, ProfileFile};
use crate::config::{Config, Registration};
use crate::plugin::{Plugin, Point, Trigger};
use crate::plugins::{self, Reservations};

/// Sets of plugins are bits of a `u64`.
const PLUGINS_MAX: usize = 64;

const POINTS: [Point; 12] = [
    Point::PreEnqueue,
    Point::QueueSort,
    Point::PreFilter,
    Point::Filter,
    Point::PostFilter,
    Point::PreScore,
    Point::Score,
    Point::Reserve,
    Point::Permit,
    Point::PreBind,
    Point::Bind,
    Point::PostBind,
];

/// A plugin of a profile.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) name: Arc<str>,
    pub(crate) plugin: Arc<dyn Plugin>,
    /// Its bit in sets of plugins.
    pub(crate) bit: u64,
    pub(crate) weight: i64,
    /// Whether its filter and raw score depend only on the pod's shape and on the one node, so that pods can share them.
    pub(crate) is_node_local: bool,
}

impl Member {
    fn implements(&self, point: Point) -> bool {
        let points = self.plugin.points();
        points.contains(&point)
            || (point == Point::PreFilter && points.contains(&Point::Filter))
            || (point == Point::PreScore && points.contains(&Point::Score))
    }
}

pub(crate) struct Profile {
    pub(crate) name: String,
    /// 0 for a share that shrinks as the cluster grows.
    pub(crate) percentage_of_nodes: usize,
    members: Vec<Member>,
    points: [Vec<Member>; POINTS.len()],
}

impl Profile {
    pub(crate) fn at(&self, point: Point) -> &[Member] {
        self.points.get(point as usize).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn members(&self, set: u64) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| member.bit & set != 0)
    }

    /// What a pod that this set of plugins rejected waits for, as bits. With no plugin, there was no node.
    pub(crate) fn triggers(&self, set: u64) -> u8 {
        let triggers = self.members(set).flat_map(|member| member.plugin.triggers());
        triggers.chain((set == 0).then_some(&Trigger::Node)).fold(0, |bits, trigger| bits | 1 << *trigger as u8)
    }
}

/// Creates the plugins of all profiles.
pub(crate) fn build(config: &Config) -> Result<Vec<Arc<Profile>>, String> {
    let reservations = Reservations::default();
    let mut profiles: Vec<Arc<Profile>> = Vec::new();
    for (index, file) in config.scheduling.profiles.iter().enumerate() {
        let profile = one(config, file, &reservations).map_err(|error| format!("profiles[{index}]: {error}"))?;
        if profiles.iter().any(|other| other.name == profile.name) {
            return Err(format!("profiles[{index}].schedulerName: Duplicate value: {:?}", profile.name));
        }
        let sorter = |profile: &Profile| Arc::clone(&profile.at(Point::QueueSort)[0].name);
        if profiles.first().is_some_and(|first| sorter(first) != sorter(&profile)) {
            return Err(format!("profiles[{index}].plugins.queueSort: queueSort must be the same for all profiles"));
        }
        profiles.push(Arc::new(profile));
    }
    Ok(profiles)
}

/// The entries of [`plugins::ABSENT`] that a profile enables or configures, unless the user has registered such a plugin.
pub(crate) fn absent_plugins(config: &Config) -> impl Iterator<Item = (&'static str, &'static str)> {
    let names = |file: &ProfileFile, name: &str| {
        file.plugins.values().flatten().flat_map(|set| &set.enabled).any(|each| each.name == name)
            || file.plugin_config.iter().any(|each| each.name == name)
    };
    plugins::ABSENT.into_iter().filter(move |(name, _)| {
        config.scheduling.profiles.iter().any(|file| names(file, name))
            && config.plugins.iter().all(|own| own.name != *name)
    })
}

fn one(config: &Config, file: &ProfileFile, reservations: &Reservations) -> Result<Profile, String> {
    let name = file.scheduler_name.clone().filter(|name| !name.is_empty()).ok_or("schedulerName: Required value")?;
    let unset = PluginSet::default();
    let set = |point| file.plugins.get(&point).and_then(Option::as_ref).unwrap_or(&unset);
    let mut args = BTreeMap::new();
    for each in &file.plugin_config {
        if args.insert(each.name.as_str(), &each.args).is_some() {
            return Err(format!("repeated config for plugin {}", each.name));
        }
    }
    let everywhere = multi_point(set(Point::MultiPoint), &config.plugins);
    let mut members: Vec<Member> = Vec::new();
    for PluginRef { name, .. } in everywhere.iter().chain(POINTS.iter().flat_map(|point| &set(*point).enabled)) {
        if members.iter().any(|member| *member.name == **name) {
            continue;
        }
        if members.len() == PLUGINS_MAX {
            return Err(format!("more than {PLUGINS_MAX} plugins"));
        }
        let args = args.get(name.as_str()).copied().unwrap_or(&serde_json::Value::Null);
        let created = match config.plugins.iter().find(|each| each.name == *name) {
            Some(own) => (own.create)(args).map(|plugin| (plugin, false)),
            None => plugins::create(name, args, reservations).map(|plugin| (plugin, plugins::is_node_local(name))),
        };
        let (plugin, is_node_local) = created.map_err(|error| format!("plugin {name:?}: {error}"))?;
        members.push(Member { name: name.as_str().into(), plugin, bit: 1 << members.len(), weight: 1, is_node_local });
    }
    let mut points: [Vec<Member>; POINTS.len()] = Default::default();
    for point in POINTS {
        points[point as usize] = at_point(point, set(point), &everywhere, &members)?;
    }
    let percentage_of_nodes =
        file.percentage_of_nodes_to_score.or(config.scheduling.percentage_of_nodes_to_score).unwrap_or(0).into();
    let profile = Profile { name, percentage_of_nodes, members, points };
    match (profile.at(Point::QueueSort).len(), profile.at(Point::Bind).len()) {
        (1, 1..) => Ok(profile),
        (1, 0) => Err("at least one bind plugin is needed".to_owned()),
        (count, _) => Err(format!("only one queue sort plugin is required, but got {count}")),
    }
}

fn is_disabled(set: &PluginSet, name: &str) -> bool {
    set.disabled.iter().any(|each| each.name == name || each.name == "*")
}

/// The defaults that are not disabled, then the other enabled plugins. Enabling a default changes only its weight.
fn multi_point(set: &PluginSet, own: &[Registration]) -> Vec<PluginRef> {
    let own = own.iter().map(|each| (each.name.as_str(), 1));
    let mut plugins: Vec<PluginRef> = Vec::new();
    for (name, weight) in plugins::DEFAULTS.into_iter().chain(own) {
        if !is_disabled(set, name) && plugins.iter().all(|each| each.name != name) {
            plugins.push(PluginRef { name: name.to_owned(), weight: Some(weight) });
        }
    }
    for enabled in &set.enabled {
        match plugins.iter_mut().find(|each| each.name == enabled.name) {
            Some(default) => default.weight = enabled.weight,
            None => plugins.push(enabled.clone()),
        }
    }
    // The default binder binds every pod, so a user's binder must come before it.
    plugins.sort_by_key(|each| each.name == "DefaultBinder");
    plugins
}

/// Plugins that are enabled both here and everywhere run first, then the rest of the latter, then the rest of the former.
fn at_point(point: Point, set: &PluginSet, everywhere: &[PluginRef], all: &[Member]) -> Result<Vec<Member>, String> {
    let member = |wanted: &PluginRef| {
        let member = all.iter().find(|member| *member.name == *wanted.name && member.implements(point))?;
        Some(Member { weight: wanted.weight.unwrap_or(1).max(1).into(), ..member.clone() })
    };
    let (mut seen, mut first, mut last) = (BTreeSet::new(), Vec::new(), Vec::new());
    for enabled in &set.enabled {
        let name = &enabled.name;
        let found = member(enabled).ok_or_else(|| format!("plugin {name:?} does not extend {point:?} plugin"))?;
        if !seen.insert(name) {
            return Err(format!("plugin {name:?} already registered as \"{point:?}Plugin\""));
        }
        let overrides = !is_disabled(set, name) && everywhere.iter().any(|each| each.name == *name);
        if overrides { &mut first } else { &mut last }.push(found);
    }
    let inherited = everywhere.iter().filter(|each| !seen.contains(&each.name) && !is_disabled(set, &each.name));
    first.extend(inherited.filter_map(member).chain(last));
    Ok(first)
}
