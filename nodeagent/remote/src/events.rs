//! Container events, from runtimes that have them (containerd since 1.7).

use std::time::Duration;

use fairlead_cri::v1::runtime_service_client::RuntimeServiceClient;
use fairlead_cri::{Event, v1};
use tokio::sync::broadcast;
use tonic::transport::Channel;
use tonic::{Code, Status};

const RETRY: Duration = Duration::from_secs(2);
/// A runtime without events may be upgraded while the agent runs.
const RETRY_UNIMPLEMENTED: Duration = Duration::from_secs(600);

pub(crate) async fn watch(mut client: RuntimeServiceClient<Channel>, events: broadcast::Sender<Event>) {
    loop {
        let result = forward(&mut client, &events).await;
        tracing::debug!(?result, "the runtime's event stream ended");
        let is_unimplemented = result.is_err_and(|status| status.code() == Code::Unimplemented);
        tokio::time::sleep(if is_unimplemented { RETRY_UNIMPLEMENTED } else { RETRY }).await;
    }
}

async fn forward(client: &mut RuntimeServiceClient<Channel>, events: &broadcast::Sender<Event>) -> Result<(), Status> {
    let mut stream = client.get_container_events(v1::GetEventsRequest {}).await?.into_inner();
    while let Some(event) = stream.message().await? {
        if let Some(metadata) = event.pod_sandbox_status.and_then(|status| status.metadata) {
            // It fails only while there is no subscriber.
            drop(events.send(Event { pod_uid: metadata.uid }));
        }
    }
    Ok(())
}
