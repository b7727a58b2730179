//go:build kubernetes

package packaging

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
)

const upgrade = "helm upgrade karst packaging/chart --reset-then-reuse-values "

// TestKubernetes needs the programs that scripts/kubernetes.sh installs.
func TestKubernetes(t *testing.T) {
	k := startKubernetes(t)
	t.Run("Page", func(t *testing.T) { k.in(t).followPage() })
	t.Run("Upgrade", func(t *testing.T) { k.in(t).upgradeFromRelease() })
}

// section is a heading of docs/kubernetes.md with its shell blocks.
type section struct {
	heading string
	blocks  []string
}

func sections(t *testing.T) (all []section) {
	for text := range strings.SplitSeq(read(t, "../docs/kubernetes.md"), "\n## ") {
		var s section
		s.heading, _, _ = strings.Cut(text, "\n")
		for _, block := range codeBlock.FindAllStringSubmatch(text, -1) {
			s.blocks = append(s.blocks, block[2])
		}
		all = append(all, s)
	}
	return all
}

// promptingCommands matches the destructive commands that ask for confirmation.
var promptingCommands = regexp.MustCompile(`(?m)^.*(decommission \d+|--interactive)$`)

// runBlocks runs shell blocks as printed, and confirms their prompts.
func (k kubernetes) runBlocks(blocks ...string) (out string) {
	k.t.Helper()
	for _, block := range blocks {
		out += k.sh(promptingCommands.ReplaceAllStringFunc(block, func(line string) string {
			if strings.Contains(line, "/kctl") {
				return line + " --yes" // kctl prompts only on a terminal
			}
			return "echo y | " + line
		}))
	}
	return out
}

func (k kubernetes) followPage() {
	var l load
	steps := map[string]func(blocks ...string){
		"Install": func(blocks ...string) {
			k.runBlocks(blocks...)
			k.hasRacks("east", "east", "east")
			l = k.startLoad()
			k.restartBehindStaleName()
		},
		"Availability zones": k.zones,
		"Open the console":   k.console,
		"Metrics and alerts": func(blocks ...string) {
			k.keepsPods(func() { k.runBlocks(blocks...) })
			k.requireOutput("kubectl get podmonitors,prometheusrules -l release=prometheus -o name | wc -l", "2")
		},
		"Add a broker":          k.grow,
		"Remove a broker":       k.shrink,
		"Grow the volumes":      k.growVolumes,
		"Replace a lost volume": k.replaceVolume,
		"Run a command on a stopped broker": func(blocks ...string) {
			k.loseBroker()
			k.stopsWithoutHealth(func() { contains(k.t, k.runBlocks(blocks[0]), "broker 2 becomes the only voter") })
			k.runBlocks(blocks[1:]...)
			k.healthy(3)
		},
		"Uninstall": func(blocks ...string) {
			l.verify()
			k.loseBroker()
			k.stopsWithoutHealth(func() { k.runBlocks(blocks...) })
			k.wipe()
		},
		"Install a secure cluster": k.secure,
	}
	for _, s := range sections(k.t) {
		began := time.Now()
		if step := steps[s.heading]; step != nil {
			step(s.blocks...)
			delete(steps, s.heading)
		} else {
			k.runBlocks(s.blocks...)
		}
		k.t.Logf("%s: %.0f s", s.heading, time.Since(began).Seconds())
	}
	for heading := range steps {
		k.t.Errorf("the page has no section %q", heading)
	}
}

// upgradeFromRelease begins with the last release's chart and kctl. The chart changes first, with
// the old image and the old defaults; then the page's commands follow.
func (k kubernetes) upgradeFromRelease() {
	run(k.t, "bash", "-c", // the whole tree, because the chart links to the alert rules
		`set -o pipefail; git -C .. archive --prefix=released/ 3aa8816c | tar -xC "$0"`, k.dir)
	k.sh("helm install karst released/packaging/chart --wait --set image.tag=released,image.repository=" + repository)
	k.healthy(3)
	contains(k.t, k.sh("kubectl exec karst-0 -- /kctl cluster status"), "cluster level 6")
	k.hasRacks("east", "east", "east")
	l := k.startLoad()
	k.sh("helm upgrade karst packaging/chart --reuse-values; kubectl rollout status statefulset/karst")
	all := sections(k.t)
	k.runBlocks(all[slices.IndexFunc(all, func(s section) bool { return s.heading == "Upgrade" })].blocks...)
	k.await("kubectl exec karst-0 -- /kctl cluster status | grep 'cluster level 6'")
	k.hasRacks("east", "east", "east")
	k.requireOutput("kubectl get events --field-selector reason=FailedPreStopHook -o name", "")
	l.verify()
}

func (k kubernetes) healthy(brokers int) {
	k.t.Helper()
	k.await(fmt.Sprint("kubectl exec karst-0 -- /kctl cluster health --wait --brokers ", brokers))
}

type member struct {
	Rack              string
	Replicas, Leaders int
}

func (k kubernetes) members() (all []member) {
	k.get("kubectl exec karst-0 -- /kctl cluster members", &all)
	return all
}

func (k kubernetes) hasRacks(want ...string) {
	k.t.Helper()
	if got := k.members(); !slices.EqualFunc(got, want, func(m member, rack string) bool { return m.Rack == rack }) {
		k.t.Errorf("the members are %v, want the racks %q", got, want)
	}
}

// keepsPods checks that f neither stops nor replaces a pod.
func (k kubernetes) keepsPods(f func()) {
	k.t.Helper()
	const list = "kubectl get pods -l " + brokerLabel + " -o custom-columns=" +
		":metadata.uid,:metadata.deletionTimestamp,:status.containerStatuses[0].restartCount"
	before := k.sh(list)
	f()
	k.sh("kubectl rollout status statefulset/karst")
	k.requireOutput(list, before)
}

// requireRejected checks that an upgrade fails for this reason and changes nothing.
func (k kubernetes) requireRejected(flags, reason string) {
	k.t.Helper()
	const state = "kubectl get configmap/karst service/karst -o jsonpath={..resourceVersion}"
	before := k.sh(state)
	k.keepsPods(func() {
		_, err := try(k.shell(upgrade + flags)...)
		contains(k.t, fmt.Sprint(err), reason)
	})
	k.requireOutput(state, before)
}

// restartBehindStaleName restarts a pod while the name server keeps its old address.
func (k kubernetes) restartBehindStaleName() {
	const name = "karst-1.karst-headless.default.svc.cluster.local"
	old := k.pod("karst-1").Status.PodIP
	k.resetNames(old + " " + name)
	k.sh("kubectl delete pod karst-1")
	k.await("kubectl wait --for condition=Ready pod/karst-1")
	k.requireOutput("getent ahostsv4 "+name+" | cut -d' ' -f1 | uniq", old)
	pod := k.pod("karst-1")
	i := slices.IndexFunc(pod.Status.Conditions, func(c core.PodCondition) bool { return c.Type == core.PodReady })
	took := pod.Status.Conditions[i].LastTransitionTime.Sub(startOf(pod))
	k.t.Logf("the restarted broker was ready after %v", took)
	if took > 15*time.Second || pod.Status.PodIP == old {
		k.t.Errorf("want a few seconds and a new address; it had %s and has %s", old, pod.Status.PodIP)
	}
	k.resetNames("")
	k.healthy(3)
}

func startOf(pod core.Pod) time.Time {
	return pod.Status.ContainerStatuses[0].State.Running.StartedAt.Time
}

// zones gives the node another zone, which only the restarted brokers can have.
func (k kubernetes) zones(blocks ...string) {
	k.sh("kubectl label node node1 --overwrite topology.kubernetes.io/zone=west")
	k.runBlocks(blocks...)
	k.hasRacks("west", "west", "west")
	k.sh("kubectl label node node1 --overwrite topology.kubernetes.io/zone=east")
	k.spreads()
}

// spreads has the scheduler place a second release on nodes without a kubelet. Most of the nodes,
// including those with the most capacity, are in one zone.
func (k kubernetes) spreads() {
	for name, cpus := range map[string]int{"a1": 64, "a2": 64, "a3": 64, "b1": 1, "c1": 1} {
		k.sh(fmt.Sprintf(`kubectl create -f - <<<'{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "%s",
			"labels": {"pool": "idle", "kubernetes.io/hostname": "%[1]s", "topology.kubernetes.io/zone": "%.1[1]s"}},
			"status": {"capacity": {"pods": "9", "cpu": "%d", "memory": "%[2]dGi"}}}'`, name, cpus))
	}
	const pods = "kubectl get pods -l app.kubernetes.io/instance=spread "
	k.sh(`helm install spread packaging/chart --set nodeSelector.pool=idle,storage.persistent=false \
		--set tolerations[0].operator=Exists`)
	k.await(pods + "-L topology.kubernetes.io/zone | grep -c ' [abc]$' | grep -x 3")
	k.requireOutput(pods+"--no-headers -o custom-columns=:spec.nodeName | cut -c1 | sort | xargs", "a b c")
	k.sh("helm uninstall spread; kubectl delete nodes -l pool=idle")
	k.sh(pods + "-o name | xargs -r kubectl delete --force")
}

func (k kubernetes) console(blocks ...string) {
	records := func() string {
		forward := background(k.t, "the forwarder", k.shell(blocks[0])...)
		defer forward.wait()
		defer forward.signal(syscall.SIGINT)
		forward.waitForOutput("Forwarding from 127.0.0.1:9644")
		contains(k.t, k.sh("curl -fsS http://127.0.0.1:9644/"), "Overview")
		return k.sh("curl -sS 'http://127.0.0.1:9644/topic/messages?name=orders'")
	}
	const hidden = "Viewing records is disabled"
	contains(k.t, records(), hidden)
	k.runBlocks(blocks[1:]...)
	k.healthy(3)
	if page := records(); strings.Contains(page, hidden) || !strings.Contains(page, "orders") {
		k.t.Errorf("no records in:\n%s", page)
	}
}

func (k kubernetes) grow(blocks ...string) {
	k.runBlocks(blocks...)
	if all := k.members(); len(all) != 4 || all[3].Replicas == 0 {
		k.t.Fatalf("the members are %v", all)
	}
}

func (k kubernetes) shrink(blocks ...string) {
	k.requireRejected("--set replicas=3", "karst-decommission-first")
	contains(k.t, k.sh("kubectl logs job/karst-decommission-first"), "kctl cluster decommission 3")
	k.runBlocks(blocks...)
	k.healthy(3)
	k.hasRacks("east", "east", "east")
	k.requireOutput("kubectl get pvc -o jsonpath={..metadata.name}", "data-karst-0 data-karst-1 data-karst-2")
}

func (k kubernetes) growVolumes(blocks ...string) {
	k.requireRejected("--set storage.size=200Gi", "grow-the-volumes")
	k.keepsPods(func() { k.runBlocks(blocks...) })
	k.requireOutput("kubectl get pvc -o jsonpath={..spec.resources.requests.storage}", "200Gi 200Gi 200Gi")
}

func (k kubernetes) replaceVolume(blocks ...string) {
	const claim = "kubectl get pvc data-karst-1 -o jsonpath="
	before := k.sh(claim + "{.spec.volumeName}")
	k.runBlocks(blocks...)
	if k.sh(claim+"{.spec.volumeName}") == before {
		k.t.Error("the broker still has its volume")
	}
	k.requireOutput(claim+"{.spec.resources.requests.storage}", "200Gi")
	// Records are read from the leaders, so broker 1 must lead again for its replica to be checked.
	eventually(k.t, func() error {
		if k.members()[1].Leaders == 0 {
			return errors.New("broker 1 leads nothing")
		}
		return nil
	})
	if since := time.Since(startOf(k.pod("karst-1"))); since < 30*time.Second {
		k.t.Errorf("broker 1 leads after %v, when clients may still have its old address", since)
	}
}

// loseBroker stops broker 2 and keeps it down, so that the cluster cannot become healthy.
func (k kubernetes) loseBroker() {
	k.sh("kubectl set image pod/karst-2 karst=" + repository + ":pause")
	k.await("kubectl exec karst-0 -- /kctl cluster members 2 | grep -w dead")
}

// stopsWithoutHealth checks that the hooks of both running pods stop waiting, and that neither runs
// into its timeout. The kubelet logs their output.
func (k kubernetes) stopsWithoutHealth(stop func()) {
	k.t.Helper()
	before := len(read(k.t, k.dir+"/kubelet.log"))
	stop()
	k.await(`[ -z "$(kubectl get pods -o name -l ` + brokerLabel + `)" ]`)
	printed := read(k.t, k.dir+"/kubelet.log")[before:]
	if strings.Contains(printed, "timed out waiting for the cluster to become healthy") {
		k.t.Error("a hook has waited for all of drainTimeoutSeconds")
	}
	for _, pod := range []string{"karst-0", "karst-1"} {
		if !regexp.MustCompile(`no longer resolves\s+> pod="default/` + pod).MatchString(printed) {
			k.t.Errorf("the hook of %s has not given up:\n%s", pod, printed)
		}
	}
}

// secure issues the certificates in place of cert-manager. The check that precedes a scale-down
// must authenticate.
func (k kubernetes) secure(blocks ...string) {
	r := decode(k.t, k.sh("helm template karst packaging/chart -f packaging/chart/values-secure.yaml"))
	r.issue(k.t)
	for name, files := range r.secrets {
		for key, text := range files {
			write(k.t, fmt.Sprintf("%s/secrets/%s/%s", k.dir, name, key), text)
		}
		k.sh(fmt.Sprintf("kubectl create secret generic %s --from-file secrets/%[1]s", name))
	}
	k.runBlocks(blocks...)
	contains(k.t, k.sh(`kcat -L -b karst:9092 -X security.protocol=SASL_SSL -X ssl.ca.location=ca.pem \
		-X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=admin \
		-X sasl.password=$(kubectl get secret karst-keys -o jsonpath={.data.password} | base64 -d)`), "3 brokers")
	k.requireRejected("--set replicas=2", "karst-decommission-first")
	contains(k.t, k.sh("kubectl logs job/karst-decommission-first"), "kctl cluster decommission 2")
}
