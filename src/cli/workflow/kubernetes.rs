//! The Kubernetes objects that run a workflow. They meet the `restricted` pod security standard.

use serde_json::{Value, json};

use super::spec::{Agent, Workflow};

const PORT: u16 = 3000;
const REDIS_PORT: u16 = 6379;
/// The user of the image.
const USER: u32 = 65_532;
const REDIS_USER: u32 = 999;

/// Returns all objects but the Secrets.
pub(crate) fn manifests(workflow: &Workflow, image: &str) -> Vec<Value> {
    let data = json!({"data": {"workflow.yaml": workflow.text}});
    let mut objects =
        vec![object(workflow, "ConfigMap", "-workflow", data), scrape_config(workflow)];
    objects.extend(redis(workflow));
    objects.extend(services(workflow));
    objects.extend(workflow.agents.iter().map(|agent| workload(workflow, agent, image)));
    objects.push(disruption_budget(workflow));
    objects.extend(network_policies(workflow));
    objects
}

/// Returns the name of the workload of `agent`. Its pods append `-0`, `-1` and so on.
pub(crate) fn workload_name(workflow: &Workflow, agent: &Agent) -> String {
    format!("{}-{}", workflow.name, agent.name)
}

/// Returns an object whose name is the workflow's followed by `suffix`, with the fields of `body`.
pub(crate) fn object(workflow: &Workflow, kind: &str, suffix: &str, body: Value) -> Value {
    let version = match kind {
        "Deployment" | "StatefulSet" => "apps/v1",
        "PodDisruptionBudget" => "policy/v1",
        "NetworkPolicy" => "networking.k8s.io/v1",
        _ => "v1",
    };
    let name = &workflow.name;
    let metadata =
        json!({"name": format!("{name}{suffix}"), "labels": {"app.kubernetes.io/instance": name}});
    merge(json!({"apiVersion": version, "kind": kind, "metadata": metadata}), body)
}

fn merge(mut object: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut object, more) {
        fields.extend(more);
    }
    object
}

/// Returns the labels of the pods that run `program`.
fn labels(workflow: &Workflow, program: &str) -> Value {
    json!({"app.kubernetes.io/name": program, "app.kubernetes.io/instance": workflow.name})
}

fn services(workflow: &Workflow) -> [Value; 2] {
    let ports = json!([{"name": "http", "port": PORT, "targetPort": "http"}]);
    let spec = json!({"selector": labels(workflow, "weir"), "ports": ports});
    let mut clients = object(workflow, "Service", "", json!({"spec": spec}));
    if let Some(description) = &workflow.description {
        clients["metadata"]["annotations"] = json!({"kubernetes.io/description": description});
    }
    // This one lists every pod in DNS, so that Prometheus also finds those that are not ready.
    let headless = merge(spec, json!({"clusterIP": "None", "publishNotReadyAddresses": true}));
    [clients, object(workflow, "Service", "-nodes", json!({"spec": headless}))]
}

fn disruption_budget(workflow: &Workflow) -> Value {
    let spec = json!({"maxUnavailable": 1, "selector": {"matchLabels": labels(workflow, "weir")}});
    object(workflow, "PodDisruptionBudget", "", json!({"spec": spec}))
}

fn volumes(workflow: &Workflow) -> Vec<Value> {
    let name = &workflow.name;
    let secret_volume = |secret: &str| {
        let secret_name = format!("{name}-{secret}");
        json!({"name": secret, "secret": {"secretName": secret_name}})
    };

    let mut volumes =
        vec![json!({"name": "workflow", "configMap": {"name": format!("{name}-workflow")}})];
    if !workflow.is_open {
        volumes.push(secret_volume("access"));
    }
    if workflow.is_byzantine {
        volumes.push(secret_volume("validators"));
    } else {
        // This survives a restart of the container. Validators have a persistent volume instead.
        volumes.push(json!({"name": "recovery", "emptyDir": {}}));
    }
    volumes
}

/// Returns the Deployment that runs the replicas of `agent`. Validators get a StatefulSet, because
/// each has its own signing key and ledger.
fn workload(workflow: &Workflow, agent: &Agent, image: &str) -> Value {
    let name = &workflow.name;
    let nodes = labels(workflow, "weir");
    let pod_labels = merge(nodes.clone(), json!({"app.kubernetes.io/component": agent.name}));
    let pod = json!({
        // Enough for the preStop delay, --drain-timeout and the final writes to Redis.
        "terminationGracePeriodSeconds": 60,
        "topologySpreadConstraints": [{
            "maxSkew": 1,
            "topologyKey": "kubernetes.io/hostname",
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": nodes},
        }],
        "containers": [container(workflow, agent, image)],
        "volumes": volumes(workflow),
    });

    // Nodes read the workflow only at startup, so a change of it must replace the pods.
    let digest = blake3::hash(workflow.text.as_bytes()).to_hex()[..16].to_owned();
    let metadata = json!({"labels": pod_labels, "annotations": {"weir/workflow-digest": digest}});
    let template = json!({"metadata": metadata, "spec": merge(restricted_pod(USER), pod)});
    let spec = json!({
        "replicas": agent.replicas,
        // A new node takes over no session during its first lease, so a rollout waits for that.
        "minReadySeconds": 10,
        "selector": {"matchLabels": pod_labels},
        "template": template,
    });

    let (kind, more) = if workflow.is_byzantine {
        (
            "StatefulSet",
            json!({
                "serviceName": format!("{name}-nodes"),
                "podManagementPolicy": "Parallel",
                "volumeClaimTemplates": [volume_claim("ledger", "1Gi")],
            }),
        )
    } else {
        ("Deployment", json!({"strategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}}))
    };
    object(workflow, kind, &format!("-{}", agent.name), json!({"spec": merge(spec, more)}))
}

fn container(workflow: &Workflow, agent: &Agent, image: &str) -> Value {
    let name = &workflow.name;
    let store = format!("redis://:$(REDIS_PASSWORD)@{name}-redis:{REDIS_PORT}");
    let mut variables = vec![
        redis_password(workflow, "REDIS_PASSWORD"),
        json!({"name": "WEIR_STORE", "value": store}),
    ];

    let mount = |name: &str, path: &str| {
        let path = format!("/etc/weir/{path}");
        json!({"name": name, "mountPath": path, "readOnly": true})
    };
    let mut mounts = vec![mount("workflow", "workflow")];
    if !workflow.is_open {
        mounts.push(mount("access", "access"));
    }
    if workflow.is_byzantine {
        variables.push(
            json!({"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}),
        );
        mounts.extend([
            merge(mount("validators", "validators.json"), json!({"subPath": "validators.json"})),
            // A validator must not be able to read the signing keys of the others.
            merge(mount("validators", "signing.key"), json!({"subPathExpr": "$(POD_NAME).key"})),
            json!({"name": "ledger", "mountPath": "/var/lib/weir"}),
        ]);
    } else {
        mounts.push(json!({"name": "recovery", "mountPath": "/var/lib/weir"}));
    }

    let get = |path: &str| json!({"path": path, "port": "http"});
    let resources = Value::from_iter(agent.resources.iter().cloned());
    json!({
        "name": "weir",
        "image": image,
        "args": serve_arguments(workflow, agent),
        "env": variables,
        "envFrom": [{"configMapRef": {"name": format!("{name}-env"), "optional": true}}],
        "ports": [{"name": "http", "containerPort": PORT}],
        "readinessProbe": {
            "httpGet": get(workflow.flag("health-path").unwrap_or("/health")),
            "periodSeconds": 5,
            "timeoutSeconds": 3,
        },
        "livenessProbe": {"httpGet": get("/livez"), "timeoutSeconds": 5, "failureThreshold": 6},
        // This gives the Service time to stop routing to the pod before it drains.
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
        "resources": {"requests": resources, "limits": resources},
        "securityContext": restricted_container(),
        "volumeMounts": mounts,
    })
}

/// Returns the command line of an agent's container.
fn serve_arguments(workflow: &Workflow, agent: &Agent) -> Vec<String> {
    let mut arguments = vec![
        "serve".to_owned(),
        "--workflow=/etc/weir/workflow/workflow.yaml".to_owned(),
        format!("--workflow-agent={}", agent.name),
        "--durability=sync".to_owned(),
        "--drain-timeout=30s".to_owned(),
        "--recovery-dir=/var/lib/weir/recovery".to_owned(),
    ];
    // Any node may receive a request, so all must accept the same ones.
    let max_body = workflow.agents.iter().filter_map(|agent| Some(agent.memory?.body())).min();
    arguments.extend(max_body.map(|bytes| format!("--max-body={}MiB", bytes >> 20)));

    if !workflow.is_open {
        arguments.push("--access=/etc/weir/access/access.yaml".to_owned());
        // TLS ends at an Ingress, and a NetworkPolicy limits who else can reach the pods.
        arguments.push("--allow-plain-http".to_owned());
    }
    if workflow.is_byzantine {
        let files = [
            "--validators=/etc/weir/validators.json",
            "--key=/etc/weir/signing.key",
            "--ledger=/var/lib/weir/ledger",
        ];
        arguments.extend(files.map(str::to_owned));
    }
    arguments
}

fn redis(workflow: &Workflow) -> [Value; 2] {
    let pod_labels = labels(workflow, "redis");
    // Every account on the host could read the password in an argument.
    let script = "exec redis-server - \"$@\" <<END\nrequirepass \"$REDISCLI_AUTH\"\nEND\n";
    let container = json!({
        "name": "redis",
        "image": "redis:7.2-bookworm",
        "command": ["sh", "-c", script, "sh"],
        // Every write is on disk before weir reports it as durable. `maxmemory` leaves room for the
        // copy that Redis makes while it rewrites its log.
        "args": [
            "--appendonly", "yes", "--appendfsync", "always",
            "--save", "", "--maxmemory", "1gb", "--maxmemory-policy", "noeviction",
        ],
        "workingDir": "/data",
        "env": [redis_password(workflow, "REDISCLI_AUTH")],
        "ports": [{"name": "redis", "containerPort": REDIS_PORT}],
        "readinessProbe": {
            "exec": {"command": ["redis-cli", "-e", "ping"]},
            "periodSeconds": 2,
            "timeoutSeconds": 2,
        },
        "resources": {"requests": {"cpu": "250m", "memory": "2Gi"}},
        "securityContext": restricted_container(),
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });

    let pod = merge(restricted_pod(REDIS_USER), json!({"containers": [container]}));
    let spec = json!({
        "replicas": 1,
        "serviceName": format!("{}-redis", workflow.name),
        "selector": {"matchLabels": pod_labels},
        "template": {"metadata": {"labels": pod_labels}, "spec": pod},
        "volumeClaimTemplates": [volume_claim("data", "10Gi")],
    });

    let service = json!({
        "selector": pod_labels,
        "ports": [{"name": "redis", "port": REDIS_PORT, "targetPort": "redis"}],
    });
    [("StatefulSet", spec), ("Service", service)]
        .map(|(kind, spec)| object(workflow, kind, "-redis", json!({"spec": spec})))
}

fn redis_password(workflow: &Workflow, variable: &str) -> Value {
    let secret = json!({"name": format!("{}-redis", workflow.name), "key": "password"});
    json!({"name": variable, "valueFrom": {"secretKeyRef": secret}})
}

fn restricted_pod(user: u32) -> Value {
    json!({
        // Service links could inject variables with the prefix WEIR_.
        "enableServiceLinks": false,
        "automountServiceAccountToken": false,
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": user,
            "runAsGroup": user,
            "fsGroup": user,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    })
}

fn restricted_container() -> Value {
    json!({
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": {"drop": ["ALL"]},
    })
}

fn volume_claim(name: &str, size: &str) -> Value {
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Admits clients from this namespace and from labeled ones to the nodes, and only nodes to Redis.
fn network_policies(workflow: &Workflow) -> [Value; 2] {
    let policy = |suffix, program, from: Value, port: u16| {
        let spec = json!({
            "podSelector": {"matchLabels": labels(workflow, program)},
            "policyTypes": ["Ingress"],
            "ingress": [{"from": from, "ports": [{"port": port}]}],
        });
        object(workflow, "NetworkPolicy", suffix, json!({"spec": spec}))
    };
    let clients = json!([
        {"podSelector": {}},
        {"namespaceSelector": {"matchLabels": {"weir/client": "true"}}},
    ]);
    let nodes = json!([{"podSelector": {"matchLabels": labels(workflow, "weir")}}]);
    [policy("", "weir", clients, PORT), policy("-redis", "redis", nodes, REDIS_PORT)]
}

/// Returns a ConfigMap with a file for the `scrape_config_files` of a Prometheus in this namespace.
fn scrape_config(workflow: &Workflow) -> Value {
    let name = &workflow.name;
    let mut job = json!({
        "job_name": "weir",
        "scrape_interval": "15s",
        "metrics_path": workflow.flag("metrics-path").unwrap_or("/metrics"),
        "dns_sd_configs": [{"names": [format!("{name}-nodes")], "type": "A", "port": PORT}],
    });
    if !workflow.is_open {
        job["authorization"] =
            json!({"credentials_file": format!("/etc/prometheus/secrets/{name}-metrics/key")});
    }
    let file = serde_saphyr::to_string(&json!({"scrape_configs": [job]})).expect("JSON is YAML");
    object(workflow, "ConfigMap", "-prometheus", json!({"data": {"weir.yml": file}}))
}
