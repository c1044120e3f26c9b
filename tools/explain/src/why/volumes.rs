//! Claims that do not bind, and volumes that no node can use.

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use fairlead_typed::storage_v1::{CSIDriver, StorageClass};

use super::context::Lookup;
use super::references::missing;
use super::{
    Context, Reference, Report, Risk, Verdict, best, examine, id, names, pods, problem, progressing, scheduling,
    suspect, unknown,
};

/// The reason of a claim that waits for its provisioner.
pub(super) const PROVISIONING: &str = "Provisioning";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// The claims that a pod's volumes use.
pub fn claim_names(pod: &Pod) -> impl Iterator<Item = String> {
    pod.spec().volumes().iter().filter_map(|volume| match volume.persistent_volume_claim() {
        Some(source) => Some(source.claim_name().to_owned()),
        None => volume.ephemeral().map(|_| format!("{}-{}", pod.name(), volume.name())),
    })
}

/// The pods that use a claim. No selector finds them, so this lists the namespace's pods that match `fields`.
pub(super) fn users<'f>(cx: &Context<'f>, namespace: &str, claim: &str, fields: &str) -> Option<Vec<&'f Pod>> {
    let mut pods = cx.list::<Pod>(namespace, "", fields)?;
    pods.retain(|pod| claim_names(pod).any(|name| name == claim));
    Some(pods)
}

pub(super) fn of_pod(cx: &Context, pod: &Pod) -> Option<Report> {
    let namespace = pod.namespace();
    let is_named = |name: &str| {
        pod.spec()
            .volumes()
            .iter()
            .filter_map(|each| each.persistent_volume_claim())
            .any(|each| each.claim_name() == name)
    };
    best(claim_names(pod).filter_map(|name| {
        match cx.get::<PersistentVolumeClaim>(namespace, &name) {
            Lookup::Found(claim) if claim.is_terminating() => Some(
                problem("ClaimTerminating", format!("{} is being deleted, so no new pod can use it", id(claim)))
                    .fix(cx.apply(namespace, "create the claim again once it is gone")),
            ),
            Lookup::Found(claim) => unbound(cx, claim).map(|report| {
                let is_bypassed = report.reason == "WaitForFirstConsumer" && !pod.spec().node_name().is_empty();
                if is_bypassed { bypasses_scheduler(cx, pod, claim) } else { report }
            }),
            Lookup::Absent if !is_named(&name) => Some(uncreated(cx, pod, &name)),
            Lookup::Absent => Some(
                missing(cx, "PersistentVolumeClaim.v1.", namespace, &name, "the pod")
                    .fix(cx.apply(namespace, "create the claim")),
            ),
            Lookup::Unreadable => None,
        }
    }))
}

/// The claim of an ephemeral volume. The pod could not use one that a user creates.
fn uncreated(cx: &Context, pod: &Pod, name: &str) -> Report {
    match cx.event(pod, &["FailedBinding"]) {
        Some(event) => problem("ClaimRejected", format!("the claim {name} cannot be created: {}", event.message()))
            .fix(cx.edit_pod(pod, "correct volumeClaimTemplate, or raise the quota")),
        None => pods::waiting(cx, pod.creation_timestamp(), format!("no controller has created the claim {name} yet")),
    }
}

pub(super) fn claim(cx: &Context, claim: &PersistentVolumeClaim) -> Option<Report> {
    let Some(report) = unbound(cx, claim) else { return resizing(cx, claim) };
    if report.reason != "WaitForFirstConsumer" {
        return Some(report);
    }
    match users(cx, claim.namespace(), claim.name(), "spec.nodeName=").as_deref() {
        Some([pod, ..]) => Some(examine(cx, pod)?.via(claim, "waits for its pod to be scheduled")),
        Some([]) => {
            let placed = users(cx, claim.namespace(), claim.name(), "status.phase=Pending").unwrap_or_default();
            Some(placed.first().map_or(report, |pod| bypasses_scheduler(cx, pod, claim)))
        }
        None => Some(report),
    }
}

fn bypasses_scheduler(cx: &Context, pod: &Pod, claim: &PersistentVolumeClaim) -> Report {
    let summary = format!(
        "{} sets nodeName and so bypasses the scheduler, which {} waits for (WaitForFirstConsumer)",
        id(pod),
        id(claim)
    );
    problem("SchedulerBypassed", summary).fix(cx.edit_pod(pod, "use a nodeSelector instead of nodeName"))
}

fn resizing(cx: &Context, claim: &PersistentVolumeClaim) -> Option<Report> {
    let (wanted, size) =
        (claim.spec().resources().requests().get("storage")?, claim.status().capacity().get("storage")?);
    (wanted > size).then(|| match cx.event(claim, &["VolumeResizeFailed"]) {
        Some(event) => problem("ResizeFailed", format!("the volume cannot grow to {wanted}: {}", event.message())),
        None if cx
            .event(claim, &["ExternalExpanding"])
            .is_some_and(|event| cx.seconds_since(event.creation_timestamp()) >= 15)
            && claim.status().conditions().is_empty() =>
        {
            suspect("ResizerAbsent", format!("no resizer has begun to grow the volume from {size} to {wanted}"))
        }
        None => progressing(format!("the volume has not grown from {size} to {wanted} yet"))
            .evidence(claim.status().conditions().iter().map(|each| format!("{}: {}", each.type_(), each.message()))),
    })
}

fn unbound(cx: &Context, claim: &PersistentVolumeClaim) -> Option<Report> {
    let (phase, name) = (claim.status().phase(), claim.spec().volume_name());
    let report = match phase {
        "Bound" => return None,
        _ if name.is_empty() => pending(cx, claim),
        _ => match cx.get::<PersistentVolume>("", name) {
            Lookup::Absent => {
                missing(cx, "PersistentVolume.v1.", "", name, &id(claim)).fix(cx.apply("", "create the volume"))
            }
            Lookup::Found(volume) => by_volume(cx, claim, volume),
            Lookup::Unreadable => by_events(cx, claim),
        },
    };
    Some(report.via(claim, &format!("is {phase}")))
}

fn class_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.annotation("volume.beta.kubernetes.io/storage-class").or(claim.spec().storage_class_name())
}

fn by_events(cx: &Context, claim: &PersistentVolumeClaim) -> Report {
    match cx.event(claim, &["ProvisioningFailed", "FailedBinding", "VolumeMismatch"]) {
        Some(event) => problem(event.reason(), format!("{} gets no volume: {}", id(claim), event.message()))
            .evidence([cx.cite(event)]),
        None if claim.annotation(SELECTED_NODE).is_none() && cx.event(claim, &["WaitForFirstConsumer"]).is_some() => {
            consumer_needed(claim)
        }
        None => pods::waiting(cx, claim.creation_timestamp(), format!("{} has no volume yet", id(claim))),
    }
}

fn pending(cx: &Context, claim: &PersistentVolumeClaim) -> Report {
    let name = class_of(claim).unwrap_or_default();
    let class = cx.get::<StorageClass>("", name);
    if let Lookup::Found(class) = class
        && class.provisioner() != "kubernetes.io/no-provisioner"
    {
        let report = provisioned(cx, claim, class);
        return report.verdict.is_lead().then(|| selected_in_other_class(cx, claim)).flatten().unwrap_or(report);
    }
    // Without a provisioner, the class is only a name that a volume must share.
    let Some(volumes) = cx.all::<PersistentVolume>("").filter(|_| !matches!(class, Lookup::Unreadable)) else {
        return by_events(cx, claim);
    };
    let rank = |volume: &&PersistentVolume| {
        let is_selected = claim.spec().selector().is_none_or(|selector| selector.matches(volume.meta().labels()));
        (!is_selected, mismatches(claim, volume).len(), volume.status().phase() == "Bound")
    };
    if let Some(nearest) =
        volumes.iter().copied().filter(|volume| volume.spec().storage_class_name() == name).min_by_key(rank)
    {
        let waits = class.found().is_some_and(waits_for_consumer) && mismatches(claim, nearest).is_empty();
        return if waits { consumer_needed(claim) } else { by_volume(cx, claim, nearest) };
    }
    let other_class = volumes.iter().find(|volume| mismatches(claim, volume).len() == 1);
    let report = match (class_of(claim), class) {
        (None, _) => problem(
            "NoDefaultStorageClass",
            format!("{} names no StorageClass, there is no default one, and no PersistentVolume matches", id(claim)),
        )
        .fix(cx.kubectl("", &["annotate", "storageclass", "NAME", "storageclass.kubernetes.io/is-default-class=true"])),
        (Some(""), _) | (_, Lookup::Found(_)) => problem(
            "NoVolume",
            format!(
                "no PersistentVolume has the storageClassName {name:?} of {}, and that class has no provisioner",
                id(claim)
            ),
        )
        .fix(cx.apply("", "create a PersistentVolume")),
        _ => missing(cx, "StorageClass.v1.storage.k8s.io", "", name, &id(claim))
            .fix(cx.apply("", "create the StorageClass")),
    };
    report
        .evidence(other_class.map(|volume| {
            format!("{} would fit, but its class is {:?}", id(volume), volume.spec().storage_class_name())
        }))
        .fix(cx.recreate(&Reference::of(claim), "with another storageClassName"))
}

/// A claim with a selector is meant for an existing volume, not for the provisioner.
fn selected_in_other_class(cx: &Context, claim: &PersistentVolumeClaim) -> Option<Report> {
    let class = class_of(claim).filter(|_| claim.spec().selector().is_some())?;
    let differs_in_class =
        |it: &&PersistentVolume| it.spec().storage_class_name() != class && mismatches(claim, it).len() == 1;
    let volume = cx.all::<PersistentVolume>("")?.into_iter().find(differs_in_class)?;
    let summary = format!(
        "{} selects {}, whose storageClassName is {:?}, not {class:?}",
        id(claim),
        id(volume),
        volume.spec().storage_class_name()
    );
    let fix = cx.recreate(&Reference::of(claim), "with the storageClassName of the volume, even an empty one");
    Some(problem("VolumeMismatch", summary).evidence(cx.warnings(claim)).fix(fix))
}

fn waits_for_consumer(class: &StorageClass) -> bool {
    class.volume_binding_mode() == Some("WaitForFirstConsumer")
}

fn consumer_needed(claim: &PersistentVolumeClaim) -> Report {
    let summary =
        format!("{} binds only when a pod that uses it is scheduled: its class has WaitForFirstConsumer", id(claim));
    Report::new(Verdict::Progressing, "WaitForFirstConsumer", summary)
}

fn provisioned(cx: &Context, claim: &PersistentVolumeClaim, class: &StorageClass) -> Report {
    if waits_for_consumer(class) && claim.annotation(SELECTED_NODE).is_none() {
        return consumer_needed(claim);
    }
    let provisioner = format!("the provisioner {} of {}", class.provisioner(), id(class));
    let asked = cx.event(claim, &["ExternalProvisioning"]);
    let since = asked.map_or(claim.creation_timestamp(), |event| event.creation_timestamp());
    let failed = cx
        .event(claim, &["ProvisioningFailed"])
        .filter(|event| !event.message().starts_with("storageclass.storage.k8s.io"));
    match failed {
        Some(event) => problem("ProvisioningFailed", format!("{provisioner} fails: {}", event.message()))
            .evidence([cx.cite(event)])
            .fix(cx.recreate(&Reference::of(claim), "as the provisioner requires")),
        None if asked.is_some() && cx.seconds_since(since) >= 15 && cx.event(claim, &["Provisioning"]).is_none() => {
            let is_unregistered =
                !class.provisioner().contains('/') && cx.get::<CSIDriver>("", class.provisioner()).is_absent();
            problem("ProvisionerAbsent", format!("{provisioner} has not acted on the claim in {}", cx.age(since)))
                .evidence(asked.map(|event| cx.cite(event)))
                .evidence(is_unregistered.then(|| "no CSIDriver has that name".to_owned()))
                .fix(cx.apply("", "install or repair the provisioner"))
        }
        None => Report {
            reason: PROVISIONING.to_owned(),
            ..pods::waiting(cx, since, format!("{} waits for {provisioner}", id(claim)))
        },
    }
}

fn mismatches(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Vec<String> {
    let (wants, has, mut found) = (claim.spec(), volume.spec(), Vec::new());
    if let Some(holder) = has.claim_ref()
        && ((holder.namespace(), holder.name()) != (claim.namespace(), claim.name())
            || ![claim.uid(), ""].contains(&holder.uid()))
    {
        found.push(format!(
            "it is {}, with a claimRef to {}/{}",
            volume.status().phase(),
            holder.namespace(),
            holder.name()
        ));
    }
    let class = class_of(claim).unwrap_or_default();
    if has.storage_class_name() != class {
        found.push(format!("its storageClassName is {:?}, not {class:?}", has.storage_class_name()));
    }
    if let (Some(size), Some(wanted)) = (has.capacity().get("storage"), wants.resources().requests().get("storage"))
        && size < wanted
    {
        found.push(format!("its capacity is {size}, less than {wanted}"));
    }
    let lacking = wants.access_modes().iter().filter(|mode| !has.access_modes().contains(mode));
    found.extend(lacking.map(|mode| format!("it lacks the access mode {mode}")));
    let [offered, wanted] = [has.volume_mode(), wants.volume_mode()].map(|mode| mode.unwrap_or("Filesystem"));
    if offered != wanted {
        found.push(format!("its volumeMode is {offered}, not {wanted}"));
    }
    if wants.volume_name().is_empty()
        && wants.selector().is_some_and(|selector| !selector.matches(volume.meta().labels()))
    {
        found.push("its labels do not match the claim's selector".to_owned());
    }
    found
}

fn by_volume(cx: &Context, claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Report {
    let mismatches = mismatches(claim, volume);
    if mismatches.is_empty() {
        return pods::waiting(
            cx,
            volume.creation_timestamp().max(claim.creation_timestamp()),
            format!("{} fits, and is not bound yet", id(volume)),
        );
    }
    let summary = format!("{} cannot bind the nearest volume, {}: {}", id(claim), volume.name(), mismatches.join("; "));
    let report = problem("VolumeMismatch", summary).fix(match claim.spec().volume_name() {
        "" => cx.apply("", "create a PersistentVolume that matches"),
        _ => cx.recreate(&Reference::of(claim), "so that it matches a free volume"),
    });
    let is_kept = volume.status().phase() == "Released" && volume.spec().persistent_volume_reclaim_policy() == "Retain";
    if !is_kept || mismatches.len() > 1 || volume.is_terminating() {
        return report;
    }
    // Without a claimRef, any namespace could bind it. The version keeps a late paste from taking it from another claim.
    let patch = serde_json::json!({
        "metadata": {"resourceVersion": volume.resource_version()},
        "spec": {"claimRef": {"namespace": claim.namespace(), "name": claim.name(), "uid": null, "resourceVersion": null}},
    });
    let is_own = volume.spec().claim_ref().is_some_and(|old| old.namespace() == claim.namespace());
    let advice = if is_own { "reserves it for this claim" } else { "only if the other namespace gives up its data" };
    report.fix(cx.patch(volume, &patch).risk(Risk::ExposesData).advice(advice))
}

pub(super) fn volume(cx: &Context, volume: &PersistentVolume) -> Option<Report> {
    match (volume.status().phase(), volume.spec().persistent_volume_reclaim_policy()) {
        ("Failed", _) => {
            Some(problem("ReclaimFailed", format!("the volume cannot be reclaimed: {}", volume.status().message())))
        }
        ("Pending", _) if !volume.status().reason().is_empty() => {
            Some(problem("VolumeKept", format!("the volume has no claim: {}", volume.status().message())))
        }
        ("Released", "Retain") => {
            let summary = "the volume is Released: its claim was deleted, and the policy Retain keeps the claimRef";
            let fix = cx.edit(volume, "name the next claim in claimRef, without a uid").risk(Risk::ExposesData);
            Some(suspect("VolumeReleased", summary.to_owned()).fix(fix))
        }
        ("Released", _) => Some(unknown("the volume is Released, and its provisioner has not deleted it".to_owned())),
        _ => None,
    }
}

fn claims<'f>(cx: &Context<'f>, pod: &Pod) -> Vec<&'f PersistentVolumeClaim> {
    claim_names(pod).filter_map(|name| cx.get(pod.namespace(), &name).found()).collect()
}

pub(super) fn exclusive(cx: &Context, pod: &Pod) -> Option<Report> {
    let claim = claims(cx, pod).into_iter().find(|claim| claim.spec().access_modes().contains("ReadWriteOncePod"))?;
    let holder = *users(cx, pod.namespace(), claim.name(), "spec.nodeName!=")?.iter().find(|pod| !pod.is_finished())?;
    let summary = format!("{} is ReadWriteOncePod, and {} uses it", id(claim), id(holder));
    Some(
        problem("ClaimInUse", summary)
            .fix(cx.edit_pod(pod, "use another claim, or one replica and the strategy Recreate")),
    )
}

/// The nodes that can reach all volumes of a pod, and the affinities that exclude the others.
pub(super) fn homes<'a>(cx: &Context, pod: &Pod, nodes: &[&'a Node]) -> (Vec<&'a Node>, Vec<String>) {
    let (mut homes, mut limits) = (nodes.to_vec(), Vec::new());
    for claim in claims(cx, pod) {
        let is_dynamic = || {
            cx.get::<StorageClass>("", class_of(claim).unwrap_or_default())
                .found()
                .is_some_and(|class| class.provisioner() != "kubernetes.io/no-provisioner")
        };
        let volumes: Vec<&PersistentVolume> = match claim.spec().volume_name() {
            "" if is_dynamic() => continue,
            "" => cx.all("").into_iter().flatten().filter(|volume| mismatches(claim, volume).is_empty()).collect(),
            name => cx.get("", name).found().into_iter().collect(),
        };
        let selectors: Option<Vec<_>> =
            volumes.iter().map(|volume| volume.spec().node_affinity()?.required()).collect();
        if let Some(selectors @ [first, ..]) = selectors.as_deref() {
            homes.retain(|node| selectors.iter().any(|selector| selector.matches(node)));
            limits.push(format!("{} ({})", id(volumes[0]), scheduling::terms_text(first.node_selector_terms())));
        }
    }
    (homes, limits)
}

/// Why the pod cannot run where its volumes are.
pub(super) fn pinned(cx: &Context, pod: &Pod, nodes: &[&Node]) -> Option<Report> {
    let (mut homes, limits) = Some(homes(cx, pod, nodes)).filter(|(_, limits)| !limits.is_empty())?;
    let (affinity, exists) = (format!("the node affinity of {}", names(limits)), !homes.is_empty());
    homes.retain(|node| pod.spec().selects_node(node));
    if homes.is_empty() {
        let which = if exists { " that the pod's nodeSelector and affinity allow" } else { "" };
        let fix = cx.edit_pod(pod, "let the pod run where the volume is, or use another claim");
        return Some(problem("VolumeNodeAffinity", format!("{affinity} matches no node{which}")).fix(fix));
    }
    let report = scheduling::nearest(cx, pod, &homes)?;
    Some(Report { summary: format!("{}; {affinity} ties the pod to it", report.summary), ..report })
}
