//! Requests within every limit that grow into something beyond: each once ended the process, or made a resource unreadable.

use fairlead_api::json::DEPTH_MAX;

use super::whole::Whole;

const DEFINITION: &str = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: bags.x.io}, \
    spec: {group: x.io, scope: Cluster, names: {plural: bags, kind: Bag}, versions: [{name: v1, served: true, storage: true, \
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}";

const BAGS: &str = "/apis/x.io/v1/bags";

async fn with_a_bag() -> Whole {
    let whole = Whole::new(&[], "").await;
    whole.define(DEFINITION).await;
    let bag = "{apiVersion: x.io/v1, kind: Bag, metadata: {name: b}, a: {}}";
    assert_eq!(whole.ask("admin", &format!("POST {BAGS}"), bag).await.code, 201);
    whole
}

fn nested(depth: usize) -> String {
    format!("{}{{}}{}", r#"{"a":"#.repeat(depth - 1), "}".repeat(depth - 1))
}

#[tokio::test(start_paused = true)]
async fn a_patch_nests_no_deeper_than_a_body() {
    let whole = with_a_bag().await;
    let doubling =
        (0..18).map(|round| format!(r#"{{"op":"copy","from":"/a","path":"{}"}}"#, "/a".repeat((1 << round) + 1)));
    let stacking = format!(
        r#"{{"op":"add","path":"/b","value":{}}},{{"op":"move","from":"/a","path":"/b{}"}},{{"op":"move","from":"/b","path":"/a"}}"#,
        nested(100),
        "/a".repeat(100)
    );
    for operations in [doubling.collect(), vec![stacking; 2_000]] {
        let refused = whole.ask("admin", &format!("PATCH+json {BAGS}/b"), &format!("[{}]", operations.join(","))).await;
        assert_eq!(refused.code, 422, "{}", refused.text);
    }
}

#[tokio::test(start_paused = true)]
async fn what_could_not_be_read_again_is_not_stored() {
    let whole = with_a_bag().await;
    // The owners of its fields lie four levels deeper than the fields.
    let refused = whole.ask("admin", &format!("PATCH+merge {BAGS}/b"), &nested(DEPTH_MAX - 1)).await;
    assert!(refused.is_refusal(400, "BadRequest", "nested"), "{}", refused.text);
    assert_eq!(whole.ask("admin", &format!("GET {BAGS}"), "").await.code, 200);

    let node =
        "{metadata: {name: a}, spec: {taints: [{key: a, effect: NoExecute, timeAdded: '9999-12-31T23:00:00-10:00'}]}}";
    let refused = whole.ask("admin", "POST /api/v1/nodes", node).await;
    assert!(refused.is_refusal(400, "BadRequest", "year"), "{}", refused.text);
}

#[tokio::test(start_paused = true)]
async fn aliases_repeat_neither_long_texts_nor_depth_without_bound() {
    let whole = with_a_bag().await;
    let long = format!("a: &a {}\nb: [{}]", "x".repeat(1 << 20), "*a,".repeat(100));
    let link = |at: usize| format!("a{at}: &a{at} {}*a{}{}\n", "[".repeat(200), at - 1, "]".repeat(200));
    let deep = format!("a0: &a0 x\n{}", (1..60).map(link).collect::<String>());
    for (body, words) in [(long, "excessive aliasing"), (deep, "yaml: exceeded max depth")] {
        let refused = whole.ask("admin", &format!("POST {BAGS}"), &body).await;
        assert!(refused.is_refusal(400, "BadRequest", words), "{}", refused.text);
    }
}
