//! Who may, by `--authorization-mode` or by `--authorization-config`, whose file may change.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::reload::File;
use super::tasks::{Tasks, Until};
use super::{Error, content};
use crate::authz::configuration::{Configuration, Decider};
use crate::authz::node::Node;
use crate::authz::rbac::Rbac;
use crate::authz::webhook::WebhookAuthorizer;
use crate::authz::{AlwaysAllow, AlwaysDeny, Authorizer, Changing, Masters, Union, bootstrap};
use crate::config::{Authorization, Mode, Webhook};
use crate::health::Done;
use crate::metrics::Metrics;
use crate::objects::Objects;
use crate::webhook;

/// Those that are here, whoever decides: they follow roles and nodes from the start, so that a file can name them later.
struct Own {
    rbac: Arc<Rbac>,
    node: Option<Arc<Node>>,
}

impl Own {
    fn of(&self, mode: Mode) -> Result<Arc<dyn Authorizer>, &'static str> {
        Ok(match mode {
            Mode::AlwaysAllow => Arc::new(AlwaysAllow),
            Mode::AlwaysDeny => Arc::new(AlwaysDeny),
            Mode::Rbac => Arc::clone(&self.rbac) as Arc<dyn Authorizer>,
            Mode::Node => match &self.node {
                Some(node) => Arc::clone(node) as Arc<dyn Authorizer>,
                None => {
                    return Err("authorizer type Node is not allowed if it was not enabled at initial server startup");
                }
            },
            Mode::Webhook => return Err("the Webhook authorizer needs a webhook configuration"),
        })
    }

    /// Masters first, then as a file says.
    fn decide(&self, configuration: Configuration) -> Result<Arc<dyn Authorizer>, String> {
        let mut all: Vec<Arc<dyn Authorizer>> = vec![Arc::new(Masters)];
        for decider in configuration.0 {
            all.push(match decider {
                Decider::Mode(mode) => self.of(mode)?,
                Decider::Webhook(settings) => {
                    let webhook = webhook::Webhook::read(&settings.config).map_err(|error| error.to_string())?;
                    let webhook = webhook.of_version(&settings.version).within(settings.timeout);
                    let authorizer = WebhookAuthorizer::new(webhook, settings.kept.0, settings.kept.1);
                    Arc::new(authorizer.with(settings.conditions, settings.denies_on_error))
                }
            });
        }
        Ok(Arc::new(Union(all)))
    }
}

/// All authorizers as one, masters first; what they have to follow is among `tasks`. Roles are kept and made in every mode:
/// others ask for them. `made` hears when all are there and known.
pub(super) fn authorization(
    config: &Authorization,
    objects: &Arc<dyn Objects>,
    made: Done,
    metrics: &Metrics,
    tasks: &mut Tasks,
) -> Result<Arc<dyn Authorizer>, Error> {
    const FLAG: &str = "authorization-config";
    let file = config.file.as_deref().map(|path| File::read(FLAG, path)).transpose()?;
    let bad = |path: &Path, error: String| content(FLAG, path, error);
    let read =
        file.as_ref().map(|file| Configuration::read(&file.text).map_err(|error| bad(&file.path, error.to_string())));
    let read = read.transpose()?;
    let has_node = config.modes.contains(&Mode::Node) || read.as_ref().is_some_and(|read| read.has(Mode::Node));
    let own = Own { rbac: Arc::default(), node: has_node.then(Arc::default) };
    follow(&own, objects, made, tasks);
    let Some((file, read)) = file.zip(read) else { return by_flags(config, &own) };
    let changing = Arc::new(Changing::new(own.decide(read).map_err(|error| bad(&file.path, error))?));
    let (replaced, reloads) = (Arc::clone(&changing), metrics.authorization_reloads.clone());
    let apply = move |text: &[u8]| {
        let read = Configuration::read(text).map_err(|error| error.to_string())?;
        replaced.replace(own.decide(read)?);
        Ok::<_, String>(())
    };
    tasks.add(Until::Drained, |end| file.follow(reloads, apply, end));
    Ok(changing)
}

fn by_flags(config: &Authorization, own: &Own) -> Result<Arc<dyn Authorizer>, Error> {
    let mut all: Vec<Arc<dyn Authorizer>> = vec![Arc::new(Masters)];
    for mode in &config.modes {
        all.push(match (own.of(*mode), &config.webhook) {
            (Ok(authorizer), _) => authorizer,
            (Err(_), None) => continue,
            (Err(_), Some(Webhook { config, kept, version })) => {
                let webhook = webhook::Webhook::read(config)
                    .map_err(|error| content("authorization-webhook-config-file", config, error))?;
                Arc::new(WebhookAuthorizer::new(webhook.of_version(version), kept.0, kept.1))
            }
        });
    }
    Ok(Arc::new(Union(all)))
}

fn follow(own: &Own, objects: &Arc<dyn Objects>, made: Done, tasks: &mut Tasks) {
    if let Some(node) = own.node.clone() {
        let objects = Arc::clone(objects);
        tasks.add(Until::Drained, |end| async move { node.follow(&*objects, &end).await });
    }
    let (rbac, objects) = (Arc::clone(&own.rbac), Arc::clone(objects));
    tasks.add(Until::Drained, |end| async move { follow_roles(&rbac, &*objects, made, &end).await });
}

async fn follow_roles(rbac: &Rbac, objects: &dyn Objects, made: Done, end: &CancellationToken) {
    tokio::select! {
        biased;
        () = rbac.follow(objects, end) => return,
        () = make_roles(objects) => {}
    }
    // The watches may not have delivered the default roles yet, but new lists have them.
    let announce = async {
        if end.run_until_cancelled(rbac.ready()).await.is_some() {
            made.tell();
        }
    };
    tokio::join!(biased; rbac.follow(objects, end), announce);
}

/// The roles that every cluster has; tried until they are there.
async fn make_roles(objects: &dyn Objects) {
    const PAUSE: Duration = Duration::from_secs(1);
    while let Err(status) = bootstrap::reconcile(objects).await {
        tracing::warn!(error = %status, "failed to reconcile the default RBAC roles and bindings; retrying");
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use fairlead_api::gvk::GroupResource;
    use fairlead_api::object::Object;
    use fairlead_api::status::Status;
    use fairlead_api::user::User;

    use super::*;
    use crate::endpoints::testing::Server;
    use crate::health::{Check as _, Hook};
    use crate::objects::{Change, Follower};
    use crate::registry::Stores;

    /// Its writes take a second, and its watches deliver nothing after their list.
    #[derive(Debug)]
    struct Lagging(Arc<Stores>);

    struct OnlyList(Box<dyn Follower>);

    #[async_trait]
    impl Follower for OnlyList {
        async fn next(&mut self) -> Change {
            loop {
                if let all @ Change::All(_) = self.0.next().await {
                    return all;
                }
            }
        }
    }

    #[async_trait]
    impl Objects for Lagging {
        async fn get(&self, of: &GroupResource, within: &str, name: &str) -> Result<Option<Arc<Object>>, Status> {
            self.0.get(of, within, name).await
        }

        async fn get_live(&self, of: &GroupResource, within: &str, name: &str) -> Result<Option<Arc<Object>>, Status> {
            self.0.get_live(of, within, name).await
        }

        async fn list(&self, of: &GroupResource, within: &str) -> Result<Vec<Arc<Object>>, Status> {
            self.0.list(of, within).await
        }

        async fn create(&self, of: &GroupResource, object: Object) -> Result<Arc<Object>, Status> {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.0.create(of, object).await
        }

        async fn update(&self, of: &GroupResource, part: &str, object: Object) -> Result<Arc<Object>, Status> {
            self.0.update(of, part, object).await
        }

        async fn delete(&self, of: &GroupResource, within: &str, name: &str, uid: &str) -> Result<(), Status> {
            self.0.delete(of, within, name, uid).await
        }

        fn follow(&self, of: &GroupResource) -> Box<dyn Follower> {
            Box::new(OnlyList(self.0.follow(of)))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_apiserver_on_a_new_store_knows_the_default_roles_when_it_is_ready() {
        let (objects, rbac, end) = (Lagging(Server::new().stores), Rbac::default(), CancellationToken::new());
        let (hook, made) = Hook::new("roles");
        let when_ready = async {
            while hook.check().await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            end.cancel();
            rbac.rules(&User { name: "system:kube-scheduler".to_owned(), ..User::default() }, "")
        };
        let ((rules, errors), ()) = tokio::join!(when_ready, follow_roles(&rbac, &objects, made, &end));
        assert!(!rules.is_empty() && errors.is_empty(), "{errors:?}");
    }
}
