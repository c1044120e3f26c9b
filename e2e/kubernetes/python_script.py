"""What users of Python's client do (PyPI: kubernetes). Usage: python_script.py KUBECONFIG"""

import json
import sys
import threading

import urllib3
from kubernetes import client, config, dynamic, watch
from kubernetes.client.rest import ApiException

NAMESPACE = "python"
WITHIN = 30  # seconds in which what must come comes
LEAST_WRITES = 25  # while an apiserver is restarted
CONFLICT = (
    'Operation cannot be fulfilled on configmaps "page-01": the object has been modified; '
    "please apply your changes to the latest version and try again"
)


def connect():
    """A client of its own, which comes again when the server says so."""
    configuration = client.Configuration()
    configuration.retries = urllib3.Retry(10, status_forcelist=(429, 503), raise_on_status=False)
    config.load_kube_config(sys.argv[1], client_configuration=configuration)
    return client.CoreV1Api(client.ApiClient(configuration))


def config_map(name, role, value):
    metadata = client.V1ObjectMeta(name=name, labels={"role": role})
    return client.V1ConfigMap(api_version="v1", kind="ConfigMap", metadata=metadata, data={"value": value})


def refused(status, call, *words, **options):
    """The Status of a call that must fail so."""
    try:
        call(*words, **options)
    except ApiException as error:
        assert error.status == status, error
        return json.loads(error.body)
    raise AssertionError(f"{call.__name__} should have been refused")


def objects(core):
    names = [f"page-{number:02}" for number in range(25)]
    for name in names:
        core.create_namespaced_config_map(NAMESPACE, config_map(name, "page", "0"))
    found, versions, token = [], set(), None
    while token != "":
        page = core.list_namespaced_config_map(NAMESPACE, label_selector="role=page", limit=10, _continue=token)
        found += [item.metadata.name for item in page.items]
        versions.add(page.metadata.resource_version)
        token = page.metadata._continue or ""
    assert found == names and len(versions) == 1, (found, versions)

    old = core.read_namespaced_config_map("page-01", NAMESPACE)
    new = core.read_namespaced_config_map("page-01", NAMESPACE)
    new.data["value"] = "1"
    core.replace_namespaced_config_map("page-01", NAMESPACE, new)
    status = refused(409, core.replace_namespaced_config_map, "page-01", NAMESPACE, old)
    assert (status["reason"], status["message"]) == ("Conflict", CONFLICT), status

    patched = core.patch_namespaced_config_map("page-01", NAMESPACE, {"data": {"more": "2"}})
    assert patched.data == {"value": "1", "more": "2"}, patched.data
    operations = [{"op": "remove", "path": "/data/more"}]
    assert core.patch_namespaced_config_map("page-01", NAMESPACE, operations).data == {"value": "1"}
    core.delete_namespaced_config_map("page-01", NAMESPACE)
    status = refused(404, core.read_namespaced_config_map, "page-01", NAMESPACE)
    assert status["message"] == 'configmaps "page-01" not found', status


def server_side_apply(core):
    maps = dynamic.DynamicClient(core.api_client).resources.get(api_version="v1", kind="ConfigMap")

    def wish(value):
        metadata = {"name": "applied", "namespace": NAMESPACE}
        return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": value}}

    maps.server_side_apply(body=wish("1"), field_manager="one")
    try:
        maps.server_side_apply(body=wish("2"), field_manager="two")
        raise AssertionError("a conflict passed unnoticed")
    except dynamic.exceptions.ConflictError as error:
        causes = json.loads(error.body)["details"]["causes"]
        assert [(cause["reason"], cause["field"]) for cause in causes] == [("FieldManagerConflict", ".data.value")]
    forced = maps.server_side_apply(body=wish("2"), field_manager="two", force_conflicts=True)
    assert forced.data.value == "2", forced


def custom_resources(core):
    definitions, name = client.ApiextensionsV1Api(core.api_client), "boats.python.example.com"
    spec = {"type": "object", "properties": {"oars": {"type": "integer", "minimum": 1}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": name},
        "spec": {
            "group": "python.example.com",
            "scope": "Namespaced",
            "names": {"plural": "boats", "singular": "boat", "kind": "Boat"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }
    definitions.create_custom_resource_definition(definition)
    following = watch.Watch()
    selected = {"field_selector": f"metadata.name={name}", "timeout_seconds": WITHIN}
    for event in following.stream(definitions.list_custom_resource_definition, **selected):
        conditions = event["object"].status.conditions or []
        if any((each.type, each.status) == ("Established", "True") for each in conditions):
            break
    else:
        raise AssertionError("the definition is not established")

    boats = client.CustomObjectsApi(core.api_client)
    place = ("python.example.com", "v1", NAMESPACE, "boats")
    boat = {"apiVersion": "python.example.com/v1", "kind": "Boat", "metadata": {"name": "one"}, "spec": {"oars": 0}}
    status = refused(422, boats.create_namespaced_custom_object, *place, boat)
    assert "spec.oars" in status["message"], status
    boat["spec"]["oars"] = 2
    boats.create_namespaced_custom_object(*place, boat)
    patched = boats.patch_namespaced_custom_object(*place, "one", {"spec": {"oars": 4}})
    listed = boats.list_namespaced_custom_object(*place)["items"]
    assert listed == [patched] and patched["spec"] == {"oars": 4}, listed


def set_value(core, name, wanted):
    """Changes a value whatever happens on the way: if no answer came, what is there tells whether it was done."""
    while True:
        try:
            now = core.read_namespaced_config_map(name, NAMESPACE)
            if now.data["value"] != wanted:
                now.data["value"] = wanted
                now = core.replace_namespaced_config_map(name, NAMESPACE, now)
            return now.metadata.resource_version
        except urllib3.exceptions.HTTPError:
            pass
        except ApiException as error:
            if error.status not in (409, 429) and error.status < 500:
                raise


def follow(core, version, heard):
    """The states of the counter after a resource version, to its end."""
    while True:
        following = watch.Watch()
        selected = {"label_selector": "role=counter", "resource_version": version, "timeout_seconds": WITHIN}
        try:
            for event in following.stream(core.list_namespaced_config_map, NAMESPACE, **selected):
                assert event["type"] == "MODIFIED", event
                version = event["object"].metadata.resource_version
                heard.append(version)
                if event["object"].data["value"] == "end":
                    return
        except urllib3.exceptions.HTTPError:
            pass
        except ApiException as error:
            # Anything else, above all 410, would mean that changes are lost.
            assert error.status in (429, 503), error


def rolling_restart(core):
    core.create_namespaced_config_map(NAMESPACE, config_map("counter", "counter", "0"))
    version = core.list_namespaced_config_map(NAMESPACE).metadata.resource_version
    heard = []
    follower = threading.Thread(target=follow, args=(connect(), version, heard), daemon=True)
    follower.start()

    acknowledged = []
    for turn in (1, 2):
        restarted = threading.Event()
        threading.Thread(target=lambda: (sys.stdin.readline(), restarted.set()), daemon=True).start()
        print("restart the next apiserver", flush=True)
        while not restarted.is_set() or len(acknowledged) < turn * LEAST_WRITES:
            acknowledged.append(set_value(core, "counter", str(len(acknowledged) + 1)))
    acknowledged.append(set_value(core, "counter", "end"))
    follower.join(WITHIN)
    assert heard == acknowledged, f"acknowledged {acknowledged}, heard {heard}"
    print(len(acknowledged), "writes, each heard once")


def main():
    core = connect()
    core.create_namespace({"metadata": {"name": NAMESPACE}})
    for part in (objects, server_side_apply, custom_resources, rolling_restart):
        part(core)
        print(part.__name__, "passed", flush=True)
    print("all passed")


main()
