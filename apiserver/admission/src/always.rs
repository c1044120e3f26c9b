//! Plugins that look at nothing: AlwaysAdmit, AlwaysDeny; and AlwaysPullImages, so that nobody uses an image that somebody else
//! was allowed to pull.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/{admit,deny,alwayspullimages}`.

use async_trait::async_trait;
use fairlead_api::field::{self, Path};
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;

use super::parts::{CONTAINERS, spec, text};
use super::{Operation, Plugin, Review};

/// Lets all through.
#[derive(Debug)]
pub(super) struct AlwaysAdmit;

impl Plugin for AlwaysAdmit {}

/// Refuses all.
#[derive(Debug)]
pub(super) struct AlwaysDeny;

#[async_trait]
impl Plugin for AlwaysDeny {
    fn judges_connections(&self) -> bool {
        true
    }

    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        Err(review.forbidden("admission control is denying all modifications"))
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        self.admit(review).await
    }
}

/// Has each image pulled by who uses it.
#[derive(Debug)]
pub(super) struct AlwaysPullImages;

fn images(pod: &Object) -> impl Iterator<Item = &str> {
    super::parts::containers(spec(pod)).map(|container| text(container, "image"))
}

/// Whether a write brings an image that was not there.
fn is_meant(review: &Review) -> bool {
    let has_news = || match (&review.object, &review.old) {
        (Some(pod), Some(old)) => images(pod).any(|image| !images(old).any(|known| known == image)),
        _ => true,
    };
    review.is_of("", "pods") && matches!(review.operation, Operation::Create | Operation::Update) && has_news()
}

#[async_trait]
impl Plugin for AlwaysPullImages {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if is_meant(review)
            && let Some(pod) = &mut review.object
        {
            let spec = pod.fields.map_entry("spec");
            for list in CONTAINERS {
                spec.maps_mut(list).for_each(|container| drop(container.insert("imagePullPolicy", "Always")));
            }
        }
        Ok(())
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let Some(pod) = review.object.as_ref().filter(|_| is_meant(review)) else { return Ok(()) };
        let mut errors = Vec::new();
        for list in CONTAINERS {
            let at = Path::new("spec").child(list);
            let wrong = |(_, container): &(usize, &Map)| text(container, "imagePullPolicy") != "Always";
            errors.extend(spec(pod).maps(list).enumerate().filter(wrong).map(|(index, container)| {
                let path = at.index(index).child("imagePullPolicy");
                field::Error::not_supported(&path, text(container, "imagePullPolicy"), &["Always"])
            }));
        }
        match errors.is_empty() {
            true => Ok(()),
            false => Err(review.forbidden(&field::join(errors.iter().map(ToString::to_string)))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json, review, said};
    use super::*;

    #[tokio::test]
    async fn new_images_are_always_pulled() {
        let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: c, image: i, imagePullPolicy: Never}]}}";
        let mut write = review(pod, None);
        assert_eq!(
            AlwaysPullImages.validate(&mut write).await.unwrap_err().message,
            r#"pods "a" is forbidden: spec.containers[0].imagePullPolicy: Unsupported value: "Never": supported values: "Always""#
        );
        assert_eq!(said(&AlwaysPullImages, &mut write).await, "");
        assert_eq!(
            json(changed(&write), &["spec", "containers"]),
            r#"[{"image":"i","imagePullPolicy":"Always","name":"c"}]"#
        );
        assert_eq!(said(&AlwaysPullImages, &mut review(pod, Some(pod))).await, "");
        let denied = said(&AlwaysDeny, &mut review(pod, None)).await;
        assert_eq!(denied, r#"pods "a" is forbidden: admission control is denying all modifications"#);
    }
}
