//! What works in a cluster of 0.6.0, and is refused or served differently after the upgrade.
//!
//! No object records its author. So it names the *tenants* that could be: the subjects of a namespace's RoleBindings that may
//! create such an object there, and lack the right that this release asks for. Without one, the object is not listed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use fairlead_api::object::Object;
use fairlead_typed::core_v1::{Container, Namespace, PersistentVolume, Pod};
use fairlead_typed::networking_v1::{Ingress, NetworkPolicy};
use fairlead_typed::rbac_v1::{ClusterRole, Role, RoleBinding, Subject};
use fairlead_typed::well_known::SYSTEM;
use fairlead_typed::{Kind as _, metadata};

use super::context::resource;
use super::upgrade_hosts::routes;
use super::{Context, Facts, Finding, Query, Reference, Report, Verdict, id, ingress, names, suspect, unknown};

const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
pub(super) const GATEWAY_API: &str = "gateway.networking.k8s.io";
/// The kinds that can ask for access to the nodes.
const REACHING_NODES: [&str; 9] = [
    "Pod.v1.",
    "ReplicationController.v1.",
    "Deployment.v1.apps",
    "ReplicaSet.v1.apps",
    "StatefulSet.v1.apps",
    "DaemonSet.v1.apps",
    "CronJob.v1.batch",
    "Job.v1.batch",
    "Service.v1.",
];
const NOT_CHECKED: &str = "not checked: objects that do not exist now, policies before the backends of Gateways, \
                           and the steps for machines under \"Before you upgrade\" in the changelog";

/// The apiserver's own rules, which this crate does not repeat.
#[derive(Clone, Copy, Debug)]
pub struct Upgrade {
    /// The access to the nodes that an object asks for.
    pub node_access: fn(&Object) -> Option<String>,
    /// The hosts that an Ingress, a route or a Gateway gives to its namespace.
    pub hosts: fn(&Object) -> Vec<String>,
    /// Whether a wildcard of an object covers a host.
    pub covers: fn(&Object, &str, &str) -> bool,
    /// The Gateways that keep a host from the routes of a namespace.
    pub keeping: Keeping,
}

/// Takes all Gateways, the namespace's name and object, and the host.
type Keeping = for<'g> fn(&[&'g Object], &str, Option<&Object>, &str) -> Vec<&'g Object>;

pub(super) type Found<'f> = Vec<(&'f Object, Report)>;

impl Upgrade {
    /// A report with one finding for each object and cause.
    ///
    /// # Errors
    /// The next query, if the facts do not suffice.
    pub fn check(&self, facts: &Facts) -> Result<Report, Box<Query>> {
        let context = Context::new(facts);
        let cx = &context;
        let (tenants, ingresses) = (Tenants::read(cx), cx.all::<Ingress>("").unwrap_or_default());
        let mut found = self.reaching_nodes(cx, &tenants);
        found.extend(self.shared_hosts(cx, &tenants));
        found.extend(behind_policies(cx, &ingresses));
        let served = Vec::from_iter(ingresses.iter().copied().filter(|it| is_served(cx, it)));
        found.extend(fallbacks(&served));
        found.extend(self.fallback_routes(cx, &served));
        found.extend(self.borrowed_certificates(&served));
        found.extend(log_roles(cx));
        found.extend(mount_options(cx));
        found.extend(nested_mounts(cx));
        let mut report = match found.len() {
            0 if cx.is_complete() => Report::new(Verdict::Healthy, "Healthy", "the upgrade affects no object".into()),
            0 => unknown("the upgrade affects no object that could be read".to_owned()),
            1 => suspect("Upgrade", "1 finding needs attention before the upgrade".to_owned()),
            count => suspect("Upgrade", format!("{count} findings need attention before the upgrade")),
        };
        let finding =
            |(object, report): (_, Report)| Finding { object: Reference::of(object), report: report.sanitized() };
        report.findings = found.into_iter().map(finding).collect();
        report.remarks.push(NOT_CHECKED.to_owned());
        context.finish(report)
    }

    fn reaching_nodes<'f>(&self, cx: &Context<'f>, tenants: &Tenants) -> Found<'f> {
        let namespaces = cx.all::<Namespace>("").unwrap_or_default();
        let labelled: BTreeSet<_> =
            namespaces.iter().filter(|it| it.label(ENFORCE).is_some()).map(|it| it.name()).collect();
        let objects = REACHING_NODES.iter().flat_map(|kind| everywhere(cx, kind));
        let objects = objects.filter(|it| !labelled.contains(it.namespace()) && !has_built_in_author(it));
        let examine = |object: &'f Object| {
            let (namespace, access) = (object.namespace(), (self.node_access)(object)?);
            let has_it_anyway = |who: &Who| {
                who.may_create(cx, object, SYSTEM)
                    || who.may(cx, "create", ("", "pods"), SYSTEM, "")
                    || who.may(cx, "patch", ("", "namespaces"), namespace, namespace)
            };
            let refused = tenants.lacking(cx, object, has_it_anyway)?;
            let effect = match &*object.kind.kind {
                "Pod" => "cannot create its replacement",
                _ => "can still update it, but not create it again",
            };
            let summary = format!(
                "{refused} {effect}, because of: {access}. To allow that, label the namespace {ENFORCE}=privileged"
            );
            Some((object, suspect("NodeAccess", summary)))
        };
        objects.filter_map(examine).collect()
    }

    fn shared_hosts<'f>(&self, cx: &Context<'f>, tenants: &Tenants) -> Found<'f> {
        let objects = Vec::from_iter(routes(cx).into_iter().chain(everywhere(cx, &resource::<Ingress>())));
        let gateways = Vec::from_iter(installed(cx, "Gateway"));
        let is_lent = |gateway: &Object, route: &Object, host: &str| {
            !self.kept_by(cx, route, host).iter().any(|it| std::ptr::eq(*it, gateway))
        };
        let mut holders: BTreeMap<String, Vec<&Object>> = BTreeMap::new();
        for object in objects.iter().chain(&gateways) {
            (self.hosts)(object).into_iter().for_each(|host| holders.entry(host).or_default().push(object));
        }
        let wildcards: Vec<_> = holders.iter().filter(|(host, _)| host.starts_with('*')).collect();
        let rival = |object: &Object, host: &String| {
            let same = holders[host].iter().map(|other| (host, *other));
            let above = wildcards.iter().flat_map(|(wildcard, all)| all.iter().map(move |other| (*wildcard, *other)));
            let above = above.filter(|(wildcard, other)| (self.covers)(other, wildcard, host));
            let others = holders.iter().take(if host.starts_with('*') { usize::MAX } else { 0 });
            let below = others.filter(|(name, _)| (self.covers)(object, host, name));
            let below = below.flat_map(|(name, all)| all.iter().map(move |other| (name, *other)));
            same.chain(above).chain(below).find_map(|(name, other)| {
                let namespace = Some(other.namespace()).filter(|namespace| *namespace != object.namespace())?;
                let narrower = if (self.covers)(object, host, name) { name } else { host };
                if other.kind.kind == "Gateway" && object.kind.kind != "Ingress" && is_lent(other, object, narrower) || !self.kept_by(cx, other, name).is_empty() {
                    return None;
                }
                let refused = tenants.lacking(cx, object, |who| who.may_create(cx, object, namespace))?;
                Some(format!(
                    "it is served as before, but {refused} cannot create it again, since {} in namespace {namespace} has \
                     {name}. To allow that, let them create such objects there too",
                    id(other)
                ))
            })
        };
        let examine = |object: &&'f Object| {
            let summary = (self.hosts)(object).iter().find_map(|host| rival(object, host))?;
            Some((*object, suspect("SharedHost", summary)))
        };
        objects.iter().filter_map(examine).collect()
    }
}

fn everywhere<'f>(cx: &Context<'f>, kind: &str) -> &'f [Object] {
    cx.list_any(kind.to_owned(), "", "", "").unwrap_or_default()
}

/// The objects of a kind of the Gateway API, whose CRD may be absent.
pub(super) fn installed<'f>(cx: &Context<'f>, kind: &str) -> &'f [Object] {
    let name = format!("{}s.{GATEWAY_API}", kind.to_lowercase());
    let crd = cx.get_any("CustomResourceDefinition.v1.apiextensions.k8s.io".to_owned(), "", &name).found();
    crd.map_or(&[], |_| everywhere(cx, &format!("{kind}.{GATEWAY_API}")))
}

/// The built-in controllers and the nodes may create pods anywhere.
fn has_built_in_author(object: &Object) -> bool {
    metadata(object).controller().is_some_and(|owner| match owner.api_version() {
        "apps/v1" | "batch/v1" => true,
        "v1" => matches!(owner.kind(), "ReplicationController" | "Node"),
        _ => false,
    })
}

/// A subject of a binding, as the apiserver would see its requests.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Who {
    shown: String,
    user: String,
    groups: Vec<String>,
}

impl Who {
    fn of(subject: &Subject, binding: &RoleBinding) -> Who {
        let (name, mut groups) = (subject.name().to_owned(), vec!["system:authenticated".to_owned()]);
        let (shown, user) = match subject.kind() {
            "ServiceAccount" => {
                let namespace = if subject.namespace().is_empty() { binding.namespace() } else { subject.namespace() };
                groups.extend(["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")]);
                (format!("the ServiceAccount {namespace}/{name}"), format!("system:serviceaccount:{namespace}:{name}"))
            }
            "Group" => {
                groups.push(name.clone());
                (format!("the group {name}"), String::new())
            }
            _ => (format!("the user {name}"), name),
        };
        Who { shown, user, groups }
    }

    fn may(&self, cx: &Context, verb: &str, (group, resource): (&str, &str), namespace: &str, name: &str) -> bool {
        let [verb, group, resource, namespace, name] = [verb, group, resource, namespace, name].map(str::to_owned);
        let (user, groups) = (self.user.clone(), self.groups.clone());
        !cx.lines(Query::Access { user, groups, verb, group, resource, namespace, name }).is_empty()
    }

    /// Whether it may create objects of this kind in `namespace`.
    fn may_create(&self, cx: &Context, like: &Object, namespace: &str) -> bool {
        let singular = like.kind.kind.to_lowercase();
        let plural = format!("{singular}{}", if singular.ends_with('s') { "es" } else { "s" });
        self.may(cx, "create", (&like.kind.group, &plural), namespace, "")
    }
}

/// The subjects of each namespace's RoleBindings.
struct Tenants<'f>(BTreeMap<&'f str, BTreeSet<Who>>);

impl<'f> Tenants<'f> {
    fn read(cx: &Context<'f>) -> Tenants<'f> {
        let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for binding in cx.all::<RoleBinding>("").unwrap_or_default() {
            all.entry(binding.namespace())
                .or_default()
                .extend(binding.subjects().iter().map(|it| Who::of(it, binding)));
        }
        Tenants(all)
    }

    /// Names those that may create such an object today, and lack a further right. `None` if there are none.
    fn lacking(&self, cx: &Context, object: &Object, has_right: impl Fn(&Who) -> bool) -> Option<String> {
        let bound = self.0.get(object.namespace())?.iter();
        let authors = bound.filter(|who| who.may_create(cx, object, object.namespace()));
        let lacking: Vec<_> = authors.filter(|who| !has_right(who)).map(|who| &who.shown).collect();
        (!lacking.is_empty()).then(|| names(lacking))
    }
}

fn behind_policies<'f>(cx: &Context<'f>, ingresses: &[&'f Ingress]) -> Found<'f> {
    let policies = cx.all::<NetworkPolicy>("").unwrap_or_default();
    let guarded: BTreeSet<_> = policies.iter().map(|policy| policy.namespace()).collect();
    let examine = |object: &&'f Ingress| {
        let report = ingress::behind_policy(cx, object)?;
        let advice = &report.remedies.first()?.advice;
        let summary = format!("every node will respond with 502, because {}; {advice}", report.summary);
        Some((&***object, suspect("NetworkPolicy", summary)))
    };
    ingresses.iter().filter(|it| guarded.contains(it.namespace()) && is_served(cx, it)).filter_map(examine).collect()
}

/// One without a class may be the built-in ingress's too.
fn is_served(cx: &Context, object: &Ingress) -> bool {
    ingress::class_of(object).is_none() || ingress::is_built_in(cx, object)
}

/// Default backends and rules without a host, which no longer get the requests for another namespace's host.
fn fallbacks<'f>(served: &[&'f Ingress]) -> Found<'f> {
    let (mut namespaces, mut whole) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
    for object in served {
        for (host, path) in ingress::paths(object).filter(|(host, _)| !host.is_empty()) {
            namespaces.entry(host).or_default().insert(object.namespace());
            if matches!(path.path(), "" | "/" | "/*") && path.path_type() != Some("Exact") {
                whole.insert(host);
            }
        }
    }
    namespaces.retain(|host, _| !whole.contains(host));
    let examine = |object: &'f Ingress| {
        let is_fallback =
            object.spec().default_backend().is_some() || ingress::paths(object).any(|(host, _)| host.is_empty());
        let own = Some(object.namespace()).filter(|own| is_fallback && *own != SYSTEM)?;
        let lost: Vec<_> =
            namespaces.iter().filter(|(_, having)| !having.contains(own)).map(|(host, _)| host).collect();
        let summary = (!lost.is_empty()).then(|| names(lost))?;
        let summary = format!(
            "it will no longer get the unmatched requests for {summary}. If it should, add those hosts to it, or move it and \
             its Services to {SYSTEM}"
        );
        Some((&**object, suspect("Fallback", summary)))
    };
    served.iter().copied().filter_map(examine).collect()
}

fn log_roles<'f>(cx: &Context<'f>) -> Found<'f> {
    let local = cx.all::<Role>("").into_iter().flatten().map(|role| (&**role, role.rules()));
    let wide = cx.all::<ClusterRole>("").into_iter().flatten().map(|role| (&**role, role.rules()));
    let granting = local.chain(wide).filter(|(_, rules)| {
        rules.iter().any(|rule| {
            rule.resource_names().contains("*")
                && rule.resources().iter().any(|it| matches!(it, "pods/log" | "*/log" | "*"))
        })
    });
    let summary =
        r#"a rule with resourceNames ["*"] will no longer grant the retained logs of every pod. Remove that field"#;
    granting.map(|(role, _)| (role, suspect("LiteralName", summary.to_owned()))).collect()
}

fn mount_options<'f>(cx: &Context<'f>) -> Found<'f> {
    let volumes = cx.all::<PersistentVolume>("").into_iter().flatten();
    let examine = |volume: &'f PersistentVolume| {
        let spec = volume.spec();
        // Options for access times change nothing that a pod relies on.
        let options = spec.mount_options().iter().flat_map(|it| it.split(',')).filter(|it| !it.ends_with("atime"));
        let options = Vec::from_iter(options).join(", ");
        let summary = format!(
            "its mount options ({options}) will count from its containers' next start. Remove ro if they write. One that \
             only the disk can have, such as sync or uid, gives FailedMount unless the disk has it"
        );
        let is_directory = spec.local().is_some() || spec.host_path().is_some();
        (is_directory && !options.is_empty()).then(|| (&**volume, suspect("MountOptions", summary)))
    };
    volumes.filter_map(examine).collect()
}

/// A mount of the container that lies inside a volume with content from the API.
fn nested_mount<'p>(pod: &Pod, container: &'p Container) -> Option<&'p str> {
    let has_api_content = |name: &str| {
        pod.spec().volumes().iter().filter(|it| it.name() == name).any(|it| {
            it.config_map().is_some()
                || it.secret().is_some()
                || it.projected().is_some()
                || it.downward_api().is_some()
        })
    };
    let mounts = container.volume_mounts();
    let outer =
        Vec::from_iter(mounts.iter().filter(|it| has_api_content(it.name())).map(|it| Path::new(it.mount_path())));
    let is_inside = |path: &Path| outer.iter().any(|outer| path != *outer && path.starts_with(outer));
    mounts.iter().map(|it| it.mount_path()).find(|path| is_inside(Path::new(path)))
}

fn nested_mounts<'f>(cx: &Context<'f>) -> Found<'f> {
    let examine = |pod: &'f Pod| {
        let path = pod.spec().containers().iter().find_map(|container| nested_mount(pod, container))?;
        let summary =
            format!("an update of the volume around {path} can remove that mount. Recreate the pod after the upgrade");
        Some((&**pod, suspect("NestedMount", summary)))
    };
    cx.all::<Pod>("").into_iter().flatten().filter(|pod| !pod.is_finished()).filter_map(examine).collect()
}
