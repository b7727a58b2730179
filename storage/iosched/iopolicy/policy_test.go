package iopolicy

import (
	"testing"
	"time"
)

var start = time.Unix(1e9, 0)

func TestHungClientDelaysAGrantOnlyBriefly(t *testing.T) {
	d, r := New(1), Request{Class: ClassSync, Bytes: 1}
	d.BeginClientIO()
	if _, retry, ok := d.TryGrant(r, start); ok || retry != maxYield {
		t.Fatalf("granted %t, retry after %v", ok, retry)
	}
	_, earned, _ := d.TryGrant(r, start.Add(maxYield))
	if _, _, ok := d.TryGrant(r, start.Add(maxYield+earned)); !ok || earned != maxYield/yieldShare {
		t.Error("the turn still waits")
	}
}

func TestOnlyAwaitedSyncsDoNotYieldToClients(t *testing.T) {
	d := New(1)
	d.BeginClientIO()
	d.BeginAwaitedSync()
	for class, want := range map[Class]bool{ClassSync: true, ClassColdRead: false, ClassMaintenance: false} {
		if _, _, ok := d.TryGrant(Request{Class: class, Bytes: 1}, start); ok != want {
			t.Errorf("class %d: granted %t", class, ok)
		}
	}
}

func TestAwaitedSyncsTakeLargerSteps(t *testing.T) {
	d, r := New(4), Request{Class: ClassSync, Bytes: MaxStepBytes}
	d.windows[ClassSync].recordProbe(2*time.Millisecond, start)
	d.BeginClientIO()
	d.EndClientIO(start, start)
	usual, _ := d.fit(r, start)
	d.BeginAwaitedSync()
	awaited, _ := d.fit(r, start)
	d.EndAwaitedSync()
	if after, _ := d.fit(r, start); awaited.Bytes != awaitedFactor*usual.Bytes || after.Bytes != usual.Bytes {
		t.Errorf("steps of %d, %d and %d bytes", usual.Bytes, awaited.Bytes, after.Bytes)
	}
}

func TestOtherClassesBackOffWhileSyncsAreBehind(t *testing.T) {
	for syncing, want := range map[time.Duration]time.Duration{0: 0, behindAfter: backoffFactor * time.Millisecond} {
		d, r, now := New(1), Request{Class: ClassMaintenance, Bytes: 1}, start.Add(syncing)
		d.TryGrant(Request{Class: ClassSync, Bytes: 1}, start)
		turn, _, ok := d.TryGrant(r, now)
		now = now.Add(time.Millisecond)
		d.ReleaseGrant(turn, now)
		if _, backoff, _ := d.TryGrant(r, now); !ok || backoff != want {
			t.Errorf("after %v of syncs: granted %t, then rests %v, want %v", syncing, ok, backoff, want)
		}
	}
}

func TestOnlyAHighLatencyDiskNeedsTwoStepsInFlight(t *testing.T) {
	for latency, want := range map[time.Duration]bool{time.Millisecond / 5: false, 2 * time.Millisecond: true} {
		d, r := New(1), Request{Class: ClassSync, Bytes: MaxStepBytes}
		d.windows[ClassSync].recordProbe(latency, start)
		d.TryGrant(r, start)
		if _, _, ok := d.TryGrant(r, start); ok != want {
			t.Errorf("a latency of %v: a second step begins: %t", latency, ok)
		}
	}
}

func TestTargetFollowsOnlySustainedLatency(t *testing.T) {
	var w window
	w.recordProbe(time.Millisecond, start)
	w.recordProbe(time.Microsecond, start) // the bytes were on the disk already
	for range w.probes {
		if got := w.target(); got != 2*time.Millisecond+delayBudget {
			t.Fatalf("target %v", got)
		}
		w.recordProbe(time.Second, start)
	}
	if got := w.target(); got < 2*time.Second {
		t.Errorf("target %v on a disk that has become slow", got)
	}
}
