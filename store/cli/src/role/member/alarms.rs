//! Ends the CORRUPT alarm of a member that has been replaced. It would outlive the member, and keep rejecting all writes.

use anyhow::Result;
use fairlead_etcd_client::{Client, pb};
use pb::alarm_request::AlarmAction;

/// A failure is only reported, because the replacement can go on.
pub(crate) async fn disarm_removed(client: &Client) {
    if let Err(error) = disarm(client).await {
        eprintln!("cannot check the alarms: {error:#}. If one names the old member, run `etcdctl alarm disarm`");
    }
}

async fn disarm(client: &Client) -> Result<()> {
    let alarms = client.alarm(pb::AlarmRequest::default()).await?.alarms;
    for pb::AlarmMember { member_id, alarm } in alarms.into_iter().filter(|it| it.alarm() == pb::AlarmType::Corrupt) {
        // The id is 0 if no hash had a majority.
        if member_id == 0 || client.member_list(true).await?.members.iter().any(|it| it.id == member_id) {
            eprintln!(
                "writes still fail: the CORRUPT alarm for id {member_id:x} remains. Repair each member that differs, \
                 then run `etcdctl alarm disarm`"
            );
        } else {
            client.alarm(pb::AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm }).await?;
            eprintln!("disarmed the CORRUPT alarm of the removed member {member_id:x}");
        }
    }
    Ok(())
}
