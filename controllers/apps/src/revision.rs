//! The ControllerRevisions of a StatefulSet or a DaemonSet.

use std::collections::HashSet;

use fairlead_api::object::Value;
use fairlead_client::controller::{Error, Writer, claim};
use fairlead_client::typed::{Cached, Lister};
use fairlead_typed::apps_v1::ControllerRevision;
use fairlead_typed::core_v1::PodTemplateSpec;

use crate::owner::Owner;
use crate::template;

/// The label that ties a pod to its revision.
pub(crate) const POD_LABEL: &str = "controller-revision-hash";

const NAME_PREFIX_MAX: usize = 223;

/// How many taken names one reconcile skips.
const COLLISIONS_MAX: i64 = 8;

/// An owner that keeps its templates in ControllerRevisions.
pub(crate) trait Versioned: Owner {
    /// The label that holds a revision's hash.
    const HASH_LABEL: &'static str;

    fn template(&self) -> &PodTemplateSpec;

    fn collisions(&self) -> i64;

    /// The value of [`POD_LABEL`] on the pods of a revision.
    fn pod_label(revision: &ControllerRevision) -> &str;
}

/// An owner's revisions.
pub(crate) struct History {
    /// The revision of the owner's template.
    pub(crate) latest: Cached<ControllerRevision>,
    /// The others, oldest first.
    pub(crate) older: Vec<Cached<ControllerRevision>>,
    /// The pod labels of all revisions with the owner's template. There are several if two controllers each created one.
    pub(crate) up_to_date: Vec<String>,
    pub(crate) collisions: i64,
}

impl History {
    /// Claims the revisions of `owner` and makes the one with its template the latest, creating it if need be. `None` for a
    /// terminating owner that has no such revision: a new one would only hold up the garbage collector.
    pub(crate) async fn sync<O: Versioned>(
        writer: &Writer,
        owner: &O,
        lister: &Lister<ControllerRevision>,
    ) -> Result<Option<History>, Error> {
        let mut older = claim(writer, owner, lister, |revision| owner.selects(revision)).await?;
        older.sort_by_cached_key(|revision| (revision.revision(), revision.creation_timestamp()));
        let patch = template::to_patch(owner.template());
        let equal: Vec<usize> = (0..older.len()).filter(|index| holds(&older[*index], &patch)).collect();
        let mut up_to_date: Vec<String> = equal.iter().map(|index| O::pod_label(&older[*index]).to_owned()).collect();
        let found = equal.last().map(|index| older.remove(*index));
        let number = older.last().map_or(0, |revision| revision.revision()).saturating_add(1);
        let mut collisions = owner.collisions();
        let latest = match found {
            Some(found) if found.revision() >= number => found,
            Some(found) => writer.update(&found.to_mut().with_revision(number)).await?.into(),
            None if owner.is_terminating() => return Ok(None),
            None => {
                let created = create(writer, owner, &patch, number, &mut collisions).await?;
                up_to_date.push(O::pod_label(&created).to_owned());
                created.into()
            }
        };
        Ok(Some(History { latest, older, up_to_date, collisions }))
    }

    pub(crate) fn is_up_to_date(&self, pod_label: &str) -> bool {
        self.up_to_date.iter().any(|each| each == pod_label)
    }

    /// The older revisions whose pod label is not among `used`, oldest first.
    pub(crate) fn unused<'a, O: Versioned>(&self, used: impl Iterator<Item = &'a str>) -> Vec<&ControllerRevision> {
        let used: HashSet<&str> = used.collect();
        self.older.iter().map(|revision| &**revision).filter(|each| !used.contains(O::pod_label(each))).collect()
    }
}

/// `revisionHistoryLimit` as a length.
pub(crate) fn limit(limit: Option<i64>) -> usize {
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Whether a revision has this template, even if another release of Kubernetes encoded it differently.
fn holds(revision: &ControllerRevision, patch: &str) -> bool {
    revision.data().is_some_and(|data| {
        matches!(data, Value::Raw(text) if **text == *patch)
            || template::from_patch(data).is_some_and(|template| template::to_patch(&template) == patch)
    })
}

async fn create<O: Versioned>(
    writer: &Writer,
    owner: &O,
    patch: &str,
    number: i64,
    collisions: &mut i64,
) -> Result<ControllerRevision, Error> {
    for _ in 0..COLLISIONS_MAX {
        let hash = template::hash(patch, *collisions);
        let name = template::hashed_name(owner.name(), NAME_PREFIX_MAX, &hash);
        let mut revision = ControllerRevision::named(owner.namespace(), &name)
            .with_revision(number)
            .with_data(Value::Raw(patch.into()));
        let metadata = revision.metadata_mut();
        metadata.set_labels(owner.template().metadata().labels().iter());
        metadata.labels_mut().insert(O::HASH_LABEL, hash);
        metadata.set_annotations(owner.meta().annotations().iter());
        metadata.set_owner_references([owner.controller_reference()]);
        let error = match writer.create(&revision).await {
            Err(error) if error.is_already_exists() => error,
            result => return Ok(result?),
        };
        match writer.read::<ControllerRevision>(owner.namespace(), &name).await? {
            Some(live) if !(holds(&live, patch) && is_claimable(owner, &live)) => *collisions += 1,
            // The cache is behind.
            _ => return Err(error.into()),
        }
    }
    Err(Error::Other(format!("{COLLISIONS_MAX} names for a ControllerRevision of {} are taken", owner.name())))
}

/// Whether `owner` controls an object or is going to adopt it.
pub(crate) fn is_claimable(owner: &impl Owner, object: &impl fairlead_typed::Kind) -> bool {
    owner.selects(object) && object.controller().map_or(!object.is_terminating(), |each| each.uid() == owner.uid())
}
