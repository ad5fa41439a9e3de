"""Access to a Kubernetes cluster with kubectl and helm, and HTTP clients that run in it."""

import json
import pathlib
import subprocess
import time

HERE = pathlib.Path(__file__).parent
CHART = HERE.parent / "helm" / "pop"
CLIENT, HOST_SHELL = "client", "host"
POP_UID = 65532
# The clients of the checks read files by their CIDs, also from nodes that do not have them.
GATEWAY = {"gateway.serve": "full", "gateway.fetch": "free"}


class Cluster:
    """Two namespaces: one for pop, with the strictest rules of Kubernetes for pods, and one for the tools of the test."""

    def __init__(self, namespace, kubeconfig, pop_image, client_image):
        self.namespace, self.tools = namespace, f"{namespace}-tools"
        self.pop_image, self.client_image = pop_image, client_image
        self.options = ["--kubeconfig", kubeconfig] if kubeconfig else []

    def kubectl(self, *args, namespace=None, input=None, check=True):
        """Runs kubectl and returns its stdout."""
        command = ["kubectl", *self.options, "--namespace", namespace or self.namespace, *args]
        done = subprocess.run(command, input=input, capture_output=True, timeout=600)
        if check and done.returncode:
            # With --json, pop writes its errors to stdout.
            output = (done.stderr + done.stdout[-1000:]).decode(errors="replace").strip()
            raise RuntimeError(f"{' '.join(command[:12])} … failed: {output}")
        return done.stdout

    def helm(self, *args):
        command = ["helm", *self.options, "--namespace", self.namespace, *args]
        done = subprocess.run(command, capture_output=True, text=True, timeout=600)
        if done.returncode:
            raise RuntimeError(f"helm {' '.join(args[:3])} … failed: {done.stderr.strip()}")

    def install(self, release, **values):
        """Installs the chart, and waits until all nodes are ready."""
        repository, _, tag = self.pop_image.rpartition(":")
        values = {"image.repository": repository, "image.tag": tag, **GATEWAY, **values}
        flags = [f"--set{'-string' * isinstance(value, str)}={key}={value}" for key, value in values.items()]
        self.helm("upgrade", "--install", release, str(CHART), *flags)
        self.wait_until_ready(release)

    def apply(self, *objects, namespace=None):
        documents = "\n---\n".join(json.dumps(each) for each in objects)
        self.kubectl("apply", "-f", "-", namespace=namespace, input=documents.encode())

    def get(self, *args, namespace=None):
        return json.loads(self.kubectl("get", *args, "-o", "json", namespace=namespace))

    def pop(self, pod, *args, input=None):
        """Runs a command of pop in a pod, and returns its result."""
        stdin = ["-i"] if input is not None else []
        return json.loads(self.kubectl("exec", *stdin, pod, "--", "pop", "--json", *args, input=input))

    def scale(self, release, replicas):
        """Changes the number of nodes. After `kubectl scale`, Helm 4 would refuse the next upgrade."""
        self.helm("upgrade", release, str(CHART), "--reuse-values", f"--set=replicas={replicas}")
        self.wait_until_ready(release)

    def wait_until_ready(self, release):
        """Waits until exactly the wanted pods exist and are ready."""
        self.kubectl("rollout", "status", f"statefulset/{release}", "--timeout=300s")
        deadline = time.monotonic() + 300
        while time.monotonic() < deadline:
            status = self.get("statefulset", release)["status"]
            if status["replicas"] == status.get("readyReplicas", 0) == len(self.pods(release)):
                return
            time.sleep(0.5)
        raise RuntimeError(f"the pods of {release} are not ready after 5 minutes")

    def pods(self, release):
        selector = f"app.kubernetes.io/instance={release}"
        return sorted(pod["metadata"]["name"] for pod in self.get("pods", "-l", selector)["items"])

    def host(self, script, *args):
        """Runs a Python script as root in the process namespace of the host."""
        output = self.kubectl("exec", HOST_SHELL, "--", "python3", "-c", script, *args, namespace=self.tools)
        return output.decode().strip()

    def create_tools(self, volumes):
        """Creates the namespaces and the pods of the test. `volumes` is a directory on the host, or None."""
        def labelled(name, level):
            labels = {"pod-security.kubernetes.io/enforce": level}
            return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}

        self.apply(labelled(self.namespace, "restricted"), labelled(self.tools, "privileged"))
        script = {name: (HERE / name).read_text() for name in ("client.py", "publisher.py")}
        scripts = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "scripts"}, "data": script}
        mounts = [{"name": "scripts", "mountPath": "/scripts"}]
        client = self.tool_pod(CLIENT, mounts, [{"name": "scripts", "configMap": {"name": "scripts"}}])
        mounts, sources = [], []
        if volumes:
            mounts = [{"name": "volumes", "mountPath": "/volumes"}]
            sources = [{"name": "volumes", "hostPath": {"path": volumes, "type": "DirectoryOrCreate"}}]
        host = self.tool_pod(HOST_SHELL, mounts, sources)
        host["spec"]["hostPID"] = True
        host["spec"]["containers"][0]["securityContext"] = {"privileged": True, "runAsUser": 0}
        self.apply(scripts, client, host, namespace=self.tools)
        pods = [f"pod/{CLIENT}", f"pod/{HOST_SHELL}"]
        self.kubectl("wait", "--for=condition=Ready", "--timeout=120s", *pods, namespace=self.tools)

    def tool_pod(self, name, mounts, volumes):
        command = ["python3", "-c", "import time; time.sleep(86400)"]
        container = {"name": name, "image": self.client_image, "command": command, "volumeMounts": mounts}
        spec = {"containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 0}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}

    def create_volumes(self, directory, count):
        """Creates local volumes, for a cluster without a provisioner. Returns the name of their storage class."""
        node = self.get("pod", HOST_SHELL, namespace=self.tools)["spec"]["nodeName"]
        labels = self.get("node", node)["metadata"]["labels"]
        host = {"key": "kubernetes.io/hostname", "operator": "In", "values": [labels["kubernetes.io/hostname"]]}
        make = "import os, sys\nfor n in range(int(sys.argv[1])): os.makedirs(f'/volumes/{n}', exist_ok=True)"
        self.host(make, str(count))
        self.apply(*({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": f"{self.namespace}-{number}", "labels": {"pop-test": self.namespace}},
            "spec": {
                "capacity": {"storage": "10Gi"},
                "accessModes": ["ReadWriteOnce"],
                "storageClassName": self.namespace,
                "persistentVolumeReclaimPolicy": "Retain",
                "local": {"path": f"{directory}/{number}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
            },
        } for number in range(count)))
        return self.namespace

    def delete(self, has_volumes):
        """Deletes everything that this test created."""
        self.kubectl("delete", "namespace", self.namespace, "--ignore-not-found", "--timeout=300s", check=False)
        if has_volumes:
            self.kubectl("delete", "persistentvolume", "-l", f"pop-test={self.namespace}", check=False)
            self.host("import os, shutil\nfor n in os.listdir('/volumes'): shutil.rmtree(f'/volumes/{n}')")
        self.kubectl("delete", "namespace", self.tools, "--ignore-not-found", "--timeout=300s", check=False)

    def kill(self, pod):
        """Kills the process of a pod with SIGKILL. Returns the time in seconds until the pod is ready again."""
        before = self.get("pod", pod)["status"]["containerStatuses"][0]
        state = "{.status.containerStatuses[0].restartCount} {.status.containerStatuses[0].ready}{'\\n'}"
        command = ["kubectl", *self.options, "--namespace", self.namespace, "get", "pod", pod, "--watch"]
        with subprocess.Popen([*command, f"--output=jsonpath={state}"], stdout=subprocess.PIPE, text=True) as watch:
            self.host(KILL, before["containerID"].rpartition("/")[2])
            killed = time.monotonic()
            for line in watch.stdout:
                restarts, ready = line.split()
                if int(restarts) > before["restartCount"] and ready == "true":
                    break
            watch.kill()
        return time.monotonic() - killed


KILL = """
import os, signal, sys
for pid in filter(str.isdigit, os.listdir("/proc")):
    try:
        groups, command = (open(f"/proc/{pid}/{name}").read() for name in ("cgroup", "cmdline"))
    except OSError:
        continue
    if sys.argv[1] in groups and command.startswith("pop\\0start"):
        os.kill(int(pid), signal.SIGKILL)
        break
else:
    sys.exit("no process of this container")
"""


class Load:
    """HTTP clients that request files until the end of a `with` block. Then, `result` has their counts."""

    def __init__(self, cluster, service, files, **options):
        self.cluster, self.stop = cluster, f"/tmp/stop-{time.monotonic_ns()}"
        host = f"{service}.{cluster.namespace}"
        self.options = {"host": host, "files": files, "seconds": 600, "stop": self.stop, **options}

    def __enter__(self):
        command = ["kubectl", *self.cluster.options, "--namespace", self.cluster.tools, "exec", CLIENT, "--"]
        command += ["python3", "/scripts/client.py", json.dumps(self.options)]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        return self

    def __exit__(self, error, *_):
        create = f"open({self.stop!r}, 'w')"
        self.cluster.kubectl("exec", CLIENT, "--", "python3", "-c", create, namespace=self.cluster.tools, check=not error)
        output, _ = self.process.communicate(timeout=120)
        if not error:
            self.result = json.loads(output)
