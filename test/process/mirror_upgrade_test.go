package process

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// releasedSource is a broker of level 2 with two records in t.
func releasedSource(t *testing.T) mirrorSite {
	c := proc.NewClusterOf(t, 1, func(int) proc.Options { return proc.Options{Binary: proc.Release(t, "0.2.0")} })
	source := mirrorSite{Cluster: c, t: t}
	source.whole()
	source.topic("t", 1)
	source.write("t", "a", "b")
	return source
}

func TestMirrorWaitsForTheLastUpgrade(t *testing.T) {
	testkit.SlowParallel(t)
	source := releasedSource(t)
	local := mirrorSite{t: t, Cluster: proc.NewCluster(t, 3)}
	last := local.Broker(3)
	last.SetBinary(proc.Release(t, "0.2.0"))
	local.whole()
	for _, flags := range [][]string{{"--dry-run"}, nil} {
		out, said, status := local.Kctl(append([]string{"mirror", "create", "old", "--from", source.address()}, flags...)...)
		if status == 0 {
			t.Fatalf("create %v beside a released broker: %s%s", flags, out, said)
		}
		demandText(t, said, "broker 3 with the new release")
	}
	if topics := local.MustKctl("topic", "list", "-o", "name"); topics != "" || !last.Running() {
		t.Fatalf("the refusal has left the topics %q, or has ended the released broker", topics)
	}

	last.Stop()
	last.SetBinary(proc.Binary(t))
	local.whole()
	local.awaitLevel(source)
	local.mirror(0, "create", "old", "--from", source.address())
	local.awaitEqual("old")
}

func TestOnlyAMirrorThatWasMadeEndsTheWayToTheLastRelease(t *testing.T) {
	testkit.SlowParallel(t)
	source, released := releasedSource(t), proc.Release(t, "0.2.0")
	local := mirrorSite{t: t, Cluster: proc.NewCluster(t, 1)}
	b := local.Broker(1)
	restart := func(binary string) {
		b.Stop()
		b.SetBinary(binary)
		local.whole()
	}
	b.SetBinary(released)
	local.whole()
	local.topic("own", 1)
	local.write("own", "a")
	_, said, _ := local.Kctl("mirror", "create", "old", "--from", source.address())
	demandText(t, said, "cluster level 3")

	restart(proc.Binary(t))
	local.awaitLevel(source)
	if _, _, status := local.Kctl("mirror", "create", "old", "--from", local.address()); status == 0 {
		t.Fatal("the cluster mirrors itself")
	}
	local.write("own", "b")
	restart(released)
	local.write("own", "c")
	local.demandValues("own", "a b c")

	restart(proc.Binary(t))
	local.awaitLevel(source)
	local.mirror(0, "create", "old", "--from", source.address())
	local.awaitEqual("old")
	b.Stop()
	b.SetBinary(released)
	if said := b.Refuse(); !strings.Contains(said, "newer release") {
		t.Errorf("the release does not say why it stops:\n%s", said)
	}
	b.SetBinary(proc.Binary(t))
	local.whole()
	source.write("t", "c")
	local.awaitEqual("old")
	local.demandValues("own", "a b c")
}
