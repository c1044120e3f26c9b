//! Publishes the networks and the exported Services of the ClusterSet's members, where those members alone can read them.

use fairlead_client::cache::Key;
use fairlead_client::controller::{Next, Writer};
use fairlead_client::rest::Error;
use fairlead_client::typed::Delta;
use fairlead_federation_api::encode;

use super::{Hub, Outcome, Task, store};
use crate::clusterset::{Export, NAMESPACE, Network};
use crate::kinds::{SharedNetwork, SharedService, member_namespace, member_of, spec};
use crate::membership::{AGENT, IMPORTER_ROLE, binding};
use crate::plan::fleet::State;

impl Hub {
    /// A member's SharedService is named `NAMESPACE.NAME`, and the hub's copy `NAMESPACE.NAME.MEMBER`.
    pub(super) fn enqueue_export(&self, service: &SharedService) {
        let own = member_of(service).map(|member| (service.name(), member));
        if let Some((name, member)) = own.or_else(|| service.name().rsplit_once('.')) {
            self.queue.add(Task::Export(member.into(), name.into()));
        }
    }

    pub(super) fn export_changed(&self, delta: &Delta<SharedService>) {
        self.enqueue_export(delta.object());
    }

    pub(super) fn network_changed(&self, delta: &Delta<SharedNetwork>) {
        self.queue.add(Task::Member(delta.object().name().into()));
    }

    fn network(&self, member: &str) -> Option<Network> {
        self.members.lock().networks.get(member)?.clone().ok()
    }

    pub(super) async fn sync_network(&self, member: &str, writer: &Writer) -> Result<(), Error> {
        let (network, key) = (self.network(member), Key::new(NAMESPACE, member));
        let wanted = binding(NAMESPACE, member, AGENT, "ClusterRole", IMPORTER_ROLE);
        match (self.bindings.get(&Key::of(&wanted)), &network) {
            (None, Some(_)) => drop(writer.create(&wanted).await?),
            (Some(old), None) => writer.delete(&*old).await?,
            _ => {}
        }
        store(writer, self.networks.get(&key), key, "spec", network.as_ref().map(encode)).await
    }

    pub(super) async fn sync_export(&self, member: &str, name: &str, writer: &Writer) -> Outcome {
        let is_lost = self.fleet().state(member) == State::Lost;
        let own = self.services.named(&member_namespace(member), name).zip(self.network(member));
        let checked = own.map(|(own, network)| encode(&spec::<Export>(&own).checked(member, &network, is_lost)));
        let key = Key::new(NAMESPACE, &format!("{name}.{member}"));
        store(writer, self.services.get(&key), key, "spec", checked).await?;
        Ok(Next::Done)
    }
}
