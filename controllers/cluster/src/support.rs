//! Small helpers that several controllers share.

use fairlead_api::object::Object;
use fairlead_client::events::{Recorder, Severity};

/// Records events about typed objects.
pub(crate) trait RecorderExt {
    fn normal(&self, about: &Object, reason: &'static str, message: impl Into<String>);
    fn warning(&self, about: &Object, reason: &'static str, message: impl Into<String>);
}

impl RecorderExt for Recorder {
    fn normal(&self, about: &Object, reason: &'static str, message: impl Into<String>) {
        self.record(about, Severity::Normal, reason, message);
    }

    fn warning(&self, about: &Object, reason: &'static str, message: impl Into<String>) {
        self.record(about, Severity::Warning, reason, message);
    }
}

/// Starts the named controllers with these flags.
#[cfg(test)]
pub(crate) fn start(
    cluster: &fairlead_harness::Cluster,
    names: &[&str],
    flags: &[(&str, &str)],
) -> fairlead_harness::Running {
    use futures::FutureExt as _;

    let mut settings = crate::Settings::default();
    for (flag, value) in flags {
        settings.set(flag, value).unwrap().unwrap();
    }
    let settings = std::sync::Arc::new(settings);
    let find =
        |name: &&str| crate::CONTROLLERS.iter().find(|(each, _)| *each == format!("{name}-controller")).unwrap().1;
    let controllers: Vec<fairlead_client::controller::Start<crate::Settings>> = names.iter().map(find).collect();
    cluster.start(move |context| {
        futures::future::select_all(controllers.iter().map(|run| run(context.clone(), settings.clone())))
            .map(|(result, ..)| result)
    })
}
