//go:build kubernetes

package packaging

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
)

const (
	repository  = "registry.example.org/karst"
	brokerLabel = "app.kubernetes.io/name=karst,app.kubernetes.io/instance=karst"
)

// kubernetes is a terminal on the only node of a cluster. It resolves names as a pod does.
type kubernetes struct {
	t    *testing.T
	node *machine
	dir  string
}

func startKubernetes(t *testing.T) kubernetes {
	k := kubernetes{t: t, dir: t.TempDir()}
	k.exportImages()
	// The runtime creates control groups below this one. Its cleanup runs after the node has ended.
	hierarchy, _, _ := strings.Cut(run(t, "findmnt", "-nt", "cgroup2", "-o", "TARGET"), "\n")
	group, err := os.MkdirTemp(hierarchy, "karst-kubernetes")
	check(t, err)
	t.Cleanup(func() {
		eventually(t, func() error {
			_, err := try("find", group, "-type", "d", "-delete")
			return err
		})
	})
	n := newNetwork(t)
	k.node = n.host
	write(t, n.dir+"/resolv.conf", "nameserver 10.244.0.1\nsearch default.svc.cluster.local\n")
	here, err := os.Getwd()
	check(t, err)
	check(t, os.Symlink(here, k.dir+"/packaging"))
	node := background(t, "the node", k.shell(fmt.Sprintf(`echo $$ >%s/cgroup.procs
		CNI_PATH=%s exec unshare --mount --pid --uts --ipc --cgroup --kill-child --mount-proc \
			packaging/testdata/kubernetes-node.sh "$PWD"`, group, os.Getenv("CNI_PATH")))...)
	node.waitForOutput("node is ready")
	return k
}

// exportImages writes the archives that the node loads: the project's two images, the plain one
// with the last release's kctl, and one that holds a pod's namespaces.
func (k kubernetes) exportImages() {
	t := k.t
	buildImages(t)
	released := run(t, buildah("from", "--pull-never", plainImage)...)
	run(t, buildah("copy", released, os.Getenv("KCTL_RELEASED_0_8_0"), "/kctl")...)
	pause := run(t, buildah("from", "scratch")...)
	run(t, buildah("copy", pause, "/bin/busybox", "/sleep")...)
	run(t, buildah("config", "--entrypoint", `["/sleep", "999999"]`, pause)...)
	archive := func(tag string) string {
		return fmt.Sprintf("docker-archive:%s/%s.tar:%s:%[2]s", k.dir, tag, repository)
	}
	run(t, buildah("push", plainImage, archive("1"))...)
	run(t, buildah("push", compatImage, archive("1-compat"))...)
	run(t, buildah("commit", "--rm", released, archive("released"))...)
	run(t, buildah("commit", "--rm", pause, archive("pause"))...)
}

// in returns the terminal for a subtest. Its cleanup prints the pods after a failure, and removes
// the release.
func (k kubernetes) in(t *testing.T) kubernetes {
	k.t = t
	t.Cleanup(func() {
		if t.Failed() {
			out, err := try(k.shell(`kubectl get pods,pvc -o wide; kubectl get events | tail -40
				kubectl logs --prefix --tail 40 --ignore-errors -l app.kubernetes.io/instance=karst`)...)
			t.Log(out, err)
		}
		k.wipe()
	})
	return k
}

func (k kubernetes) wipe() {
	k.sh("helm uninstall karst --ignore-not-found; kubectl delete pods,pvc --all --grace-period 1\n" +
		"kubectl delete --raw /api/v1/namespaces/default/events")
	k.resetNames("")
}

// shell returns the command for a script, which inherits no variable but PATH.
func (k kubernetes) shell(script string) []string {
	env := []string{"env", "-i", "-C", k.dir, "HOME=" + k.dir, "PATH=" + os.Getenv("PATH")}
	return slices.Concat(env, []string{"KUBECONFIG=" + filepath.Join(k.dir, "kubeconfig")}, k.node.shell(script))
}

// sh runs a script, with a timeout that is long enough for a rolling restart of all pods.
func (k kubernetes) sh(script string) string {
	k.t.Helper()
	return run(k.t, append([]string{"timeout", "10m"}, k.shell(script)...)...)
}

func (k kubernetes) requireOutput(script, want string) {
	k.t.Helper()
	if got := k.sh(script); got != want {
		k.t.Errorf("%s printed %q, want %q", script, got, want)
	}
}

// await repeats a script until it succeeds.
func (k kubernetes) await(script string) {
	k.t.Helper()
	eventually(k.t, func() error {
		_, err := try(k.shell(script + " || { sleep 1; false; }")...)
		return err
	})
}

func (k kubernetes) get(script string, into any) {
	k.t.Helper()
	check(k.t, json.Unmarshal([]byte(k.sh(script+" -o json")), into))
}

func (k kubernetes) pod(name string) (pod core.Pod) {
	k.get("kubectl get pod "+name, &pod)
	return pod
}

// resetNames flushes the DNS server's cache. The given hosts file lines then take precedence.
func (k kubernetes) resetNames(hosts string) {
	write(k.t, k.dir+"/stale", hosts+"\n")
	for _, pid := range k.node.pids() {
		if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(name) == "coredns\n" {
			check(k.t, syscall.Kill(pid, syscall.SIGUSR1))
		}
	}
}

// load is kcat, which writes ten numbered records a second to the topic orders.
type load struct {
	k        kubernetes
	producer *process
}

// startLoad starts the load and waits for the first records. A record has its number, its creation
// time, and enough padding to fill kcat's input buffer immediately.
func (k kubernetes) startLoad() load {
	k.sh("rm -f stop sent")
	k.sh("kubectl exec karst-0 -- /kctl topic create orders -p 6 -c message.timestamp.type=LogAppendTime")
	k.await("kcat -L -b karst:9092 -t orders")
	l := load{k, background(k.t, "the producer", k.shell(`
		{
			for ((n = 0; ; n++)); do
				[ ! -e stop ] || break
				printf '%d %d %1024s\n' $n $((${EPOCHREALTIME/./} / 1000)) .
				sleep 0.1
			done
			echo $n >sent
		} | kcat -P -E -b karst:9092 -t orders -X enable.idempotence=true -X message.timeout.ms=0`)...)}
	k.sh("kcat -C -q -b karst:9092 -t orders -c 10")
	return l
}

// verify stops the load and checks that each record is stored once, and in order.
func (l load) verify() {
	k, t := l.k, l.k.t
	k.sh("touch stop")
	if status := l.producer.wait(); status != 0 || strings.Contains(l.producer.output(), "Delivery failed") {
		t.Fatalf("the producer failed with status %d", status)
	}
	sent, err := strconv.Atoi(k.sh("cat sent"))
	check(t, err)
	var longest time.Duration // that a record took to reach its leader
	stored, last := map[int]int{}, map[int]int{}
	for line := range strings.Lines(k.sh(`kcat -C -e -q -b karst:9092 -t orders -f '%p %T %s\n'`)) {
		var partition, appended, n, made int
		_, err := fmt.Sscan(line, &partition, &appended, &n, &made)
		check(t, err)
		if n < last[partition] {
			t.Errorf("partition %d has record %d after %d", partition, n, last[partition])
		}
		stored[n]++
		last[partition] = n
		longest = max(longest, time.Duration(appended-made)*time.Millisecond)
	}
	for n := range sent {
		if stored[n] != 1 {
			t.Fatalf("record %d of %d is stored %d times", n, sent, stored[n])
		}
	}
	t.Logf("%d records are stored once each; the slowest took %v", sent, longest)
}
