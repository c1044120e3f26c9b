//! A user who scales and rolls out a ReplicaSet, Deployment, StatefulSet or DaemonSet, and deletes its pods.

use std::marker::PhantomData;

use async_trait::async_trait;
use fairlead_client::rest::{Error, Patch, Propagation};
use fairlead_plane_history::IRREVERSIBLE;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::core_v1::{Pod, PodTemplateSpec};
use fairlead_typed::meta_v1::LabelSelector;
use fairlead_typed::{Kind as _, ResourceKind};

use crate::actor::{Actor, Me};
use crate::{NAMESPACE, pods};

/// Old revisions that controllers keep.
const HISTORY: i64 = 2;

/// What differs between the kinds.
pub(crate) trait App: ResourceKind {
    /// Whether a new template replaces the pods.
    const ROLLS: bool = true;

    /// Sets what is set only once.
    fn begin(&mut self, selector: LabelSelector);
    fn set_template(&mut self, template: PodTemplateSpec);
    fn template(&self) -> &PodTemplateSpec;
    fn scale(&mut self, replicas: i64);
    /// The wanted number of pods, and the status: the observed generation and counts that must all reach that number.
    fn progress(&self, nodes: usize) -> (i64, i64, [i64; 3]);
}

macro_rules! template {
    () => {
        fn set_template(&mut self, template: PodTemplateSpec) {
            self.spec_mut().set_template(template);
        }

        fn template(&self) -> &PodTemplateSpec {
            self.spec().template()
        }
    };
}

impl App for ReplicaSet {
    const ROLLS: bool = false;

    template!();

    fn begin(&mut self, selector: LabelSelector) {
        self.spec_mut().set_selector(selector);
    }

    fn scale(&mut self, replicas: i64) {
        self.spec_mut().set_replicas(replicas);
    }

    fn progress(&self, _: usize) -> (i64, i64, [i64; 3]) {
        let status = self.status();
        let counts = [status.replicas(), status.ready_replicas(), status.available_replicas()];
        (self.spec().replicas().unwrap_or(1), status.observed_generation(), counts)
    }
}

impl App for Deployment {
    template!();

    fn begin(&mut self, selector: LabelSelector) {
        self.spec_mut().set_selector(selector);
        self.spec_mut().set_revision_history_limit(HISTORY);
    }

    fn scale(&mut self, replicas: i64) {
        self.spec_mut().set_replicas(replicas);
    }

    fn progress(&self, _: usize) -> (i64, i64, [i64; 3]) {
        let status = self.status();
        let counts = [status.replicas(), status.ready_replicas(), status.updated_replicas()];
        (self.spec().replicas().unwrap_or(1), status.observed_generation(), counts)
    }
}

impl App for StatefulSet {
    template!();

    fn begin(&mut self, selector: LabelSelector) {
        self.spec_mut().set_selector(selector);
        self.spec_mut().set_revision_history_limit(HISTORY);
        self.spec_mut().set_service_name("none");
    }

    fn scale(&mut self, replicas: i64) {
        self.spec_mut().set_replicas(replicas);
    }

    fn progress(&self, _: usize) -> (i64, i64, [i64; 3]) {
        let status = self.status();
        let counts = [status.replicas(), status.ready_replicas(), status.updated_replicas()];
        (self.spec().replicas().unwrap_or(1), status.observed_generation(), counts)
    }
}

impl App for DaemonSet {
    template!();

    fn begin(&mut self, selector: LabelSelector) {
        self.spec_mut().set_selector(selector);
        self.spec_mut().set_revision_history_limit(HISTORY);
    }

    fn scale(&mut self, _: i64) {}

    fn progress(&self, nodes: usize) -> (i64, i64, [i64; 3]) {
        let status = self.status();
        let counts = [status.current_number_scheduled(), status.number_ready(), status.updated_number_scheduled()];
        (nodes as i64, status.observed_generation(), counts)
    }
}

/// A new object of the client with so many replicas.
pub(crate) fn app<K: App>(me: &Me, namespace: &str, replicas: i64) -> K {
    let mut app: K = me.object(namespace, &me.name);
    app.begin(LabelSelector::default().with_match_labels(me.labels()));
    app.set_template(pods::template(me));
    app.scale(replicas);
    app
}

#[derive(Default)]
pub(crate) struct Changer<K>(PhantomData<K>);

#[async_trait]
impl<K: App> Actor for Changer<K> {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let api = me.api::<K>(NAMESPACE);
        if api.get(&me.name).await?.is_none() {
            return me.ensure(&app::<K>(me, NAMESPACE, me.size.div_ceil(2).into())).await;
        }
        let mut patch = K::default();
        match me.below(4) {
            0 => {}
            1 | 2 if K::ROLLS => patch.set_template(pods::template(me)),
            _ => patch.scale((1 + me.below(me.size)).into()),
        }
        if !patch.fields.is_empty() {
            return api.patch(&me.name, &Patch::Merge(patch.into_object().fields)).await.map(drop);
        }
        match me.pick(&me.own::<Pod>(NAMESPACE).await?) {
            Some(pod) => me.delete(pod, Propagation::Background).await,
            None => Ok(()),
        }
    }

    async fn unmet(&self, me: &Me) -> Result<Vec<String>, Error> {
        let Some(app) = me.api::<K>(NAMESPACE).get(&me.name).await? else {
            return Ok(vec![format!("the {} is gone{IRREVERSIBLE}", K::KIND)]);
        };
        let (wanted, observed, counts) = app.progress(me.nodes.len());
        let mut pods = me.own::<Pod>(NAMESPACE).await?;
        pods.retain(|pod| !pod.is_finished());
        let is_good = |pod: &&Pod| {
            pod.is_ready() && !pod.is_terminating() && pods::version(pod.spec()) == pods::version(app.template().spec())
        };
        let good = pods.iter().filter(is_good).count();
        let mut unmet = Vec::new();
        if [good, pods.len()].map(|count| count as i64) != [wanted; 2] {
            unmet.push(format!(
                "{wanted} pods are wanted; there are {}, of which {good} are ready and up to date",
                pods.len()
            ));
        }
        if observed != app.generation() || counts != [wanted; 3] {
            let generation = app.generation();
            unmet.push(format!(
                "generation {generation} wants {wanted} pods; the status of generation {observed} counts {counts:?}"
            ));
        }
        Ok(unmet)
    }
}
