//! One sandbox and one container. A process holds up to 150,000 of each, so their configuration stays encoded, and what their
//! status repeats of it is added when the status is read.

use std::marker::PhantomData;
use std::time::Duration;

use fairlead_cri::{Labels, label, v1};
use prost::Message;
use tokio::sync::watch;

/// An encoded message.
#[derive(Debug)]
pub(crate) struct Packed<M>(Box<[u8]>, PhantomData<M>);

impl<M: Message + Default> Packed<M> {
    pub(crate) fn new(message: &M) -> Packed<M> {
        Packed(message.encode_to_vec().into(), PhantomData)
    }

    pub(crate) fn get(&self) -> M {
        self.part()
    }

    fn part<Part: Message + Default>(&self) -> Part {
        Part::decode(&*self.0).expect("it has fields of the type that was encoded")
    }
}

/// What a list shows of a [`v1::PodSandboxConfig`].
#[derive(Message)]
struct ListedSandbox {
    #[prost(btree_map = "string, string", tag = "6")]
    labels: Labels,
    #[prost(btree_map = "string, string", tag = "7")]
    annotations: Labels,
}

/// What a list shows of a [`v1::ContainerConfig`].
#[derive(Message)]
struct ListedContainer {
    #[prost(message, optional, tag = "2")]
    image: Option<v1::ImageSpec>,
    #[prost(btree_map = "string, string", tag = "9")]
    labels: Labels,
    #[prost(btree_map = "string, string", tag = "10")]
    annotations: Labels,
}

#[derive(Debug)]
pub(crate) struct Sandbox {
    /// The value of that label.
    pub(crate) pod_uid: Option<String>,
    pub(crate) config: Packed<v1::PodSandboxConfig>,
    /// Without labels and annotations.
    pub(crate) status: v1::PodSandboxStatus,
}

impl Sandbox {
    pub(crate) fn new(config: &v1::PodSandboxConfig, status: v1::PodSandboxStatus) -> Box<Sandbox> {
        Box::new(Sandbox { pod_uid: config.labels.get(label::POD_UID).cloned(), config: Packed::new(config), status })
    }

    pub(crate) fn whole_status(&self) -> v1::PodSandboxStatus {
        let ListedSandbox { labels, annotations } = self.config.part();
        v1::PodSandboxStatus { labels, annotations, ..self.status.clone() }
    }

    pub(crate) fn summary(&self) -> v1::PodSandbox {
        let (ListedSandbox { labels, annotations }, status) = (self.config.part(), &self.status);
        v1::PodSandbox {
            id: status.id.clone(),
            metadata: status.metadata.clone(),
            state: status.state,
            created_at: status.created_at,
            labels,
            annotations,
            runtime_handler: status.runtime_handler.clone(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Container {
    /// The value of that label.
    pub(crate) pod_uid: Option<String>,
    pub(crate) sandbox_id: String,
    pub(crate) config: Packed<v1::ContainerConfig>,
    /// Without labels, annotations and mounts.
    pub(crate) status: v1::ContainerStatus,
    pub(crate) exit: Option<(Duration, i32)>,
    /// Made for the first that waits for the container's exit, and dropped at the exit.
    pub(crate) alive: Option<watch::Sender<()>>,
}

impl Container {
    pub(crate) fn new(
        sandbox_id: String,
        config: &v1::ContainerConfig,
        status: v1::ContainerStatus,
        exit: Option<(Duration, i32)>,
    ) -> Box<Container> {
        let pod_uid = config.labels.get(label::POD_UID).cloned();
        Box::new(Container { pod_uid, sandbox_id, config: Packed::new(config), status, exit, alive: None })
    }

    pub(crate) fn is_running(&self) -> bool {
        self.status.state() == v1::ContainerState::ContainerRunning
    }

    pub(crate) fn name(&self) -> &str {
        self.status.metadata.as_ref().map_or("", |metadata| &metadata.name)
    }

    pub(crate) fn whole_status(&self) -> v1::ContainerStatus {
        let v1::ContainerConfig { labels, annotations, mounts, .. } = self.config.get();
        v1::ContainerStatus { labels, annotations, mounts, ..self.status.clone() }
    }

    pub(crate) fn summary(&self) -> v1::Container {
        let (ListedContainer { image, labels, annotations }, status) = (self.config.part(), &self.status);
        v1::Container {
            id: status.id.clone(),
            pod_sandbox_id: self.sandbox_id.clone(),
            metadata: status.metadata.clone(),
            image,
            image_ref: status.image_ref.clone(),
            state: status.state,
            created_at: status.created_at,
            labels,
            annotations,
            image_id: status.image_id.clone(),
        }
    }
}
