package memory

import (
	"context"
	"errors"
	"runtime"
	"testing"
)

func granted(t *Ticket) bool {
	select {
	case <-t.Granted():
		return true
	default:
		return false
	}
}

func release(t *Ticket) {
	c := t.Claim()
	c.Release()
}

func TestClaimLargerThanThePoolRunsAlone(t *testing.T) {
	p := NewPool("", 100)
	first, _ := p.Try(60)
	if _, ok := p.Try(60); ok {
		t.Fatal("120 of 100 bytes are claimed")
	}
	huge := p.Queue(500)
	if _, ok := p.Try(1); ok || granted(huge) {
		t.Fatalf("beside a claim: jumped the line %v, huge claim granted %v", ok, granted(huge))
	}
	first.Release()
	first.Release()
	next := p.Queue(1)
	if !granted(huge) || granted(next) || p.Used() != 500 {
		t.Fatalf("alone: granted %v, next %v, %d used", granted(huge), granted(next), p.Used())
	}
	release(huge)
	if !granted(next) || p.Used() != 1 || p.Waiting() != 0 {
		t.Errorf("afterwards: next %v, %d used, %d waiting", granted(next), p.Used(), p.Waiting())
	}
}

func TestSmallClaimsPassLargeOnesWithoutStarvingThem(t *testing.T) {
	p := NewPool("", 1000)
	held := p.Queue(10)
	large := p.Queue(1000)
	passed := 0
	for ; !granted(large); passed++ { // the small claims overlap, so the pool is never empty by chance
		if passed > 1000 {
			t.Fatal("the large claim starves")
		}
		next := p.Queue(10)
		release(held)
		held = next
	}
	if passed < 50 {
		t.Errorf("only %d small claims passed", passed)
	}
}

func TestCancelledClaimsHoldNothing(t *testing.T) {
	p := NewPool("", 100)
	first := p.Queue(60)
	blocked, behind := p.Queue(50), p.Queue(55)
	blocked.Cancel()
	first.Cancel() // was granted
	if !granted(behind) || p.Used() != 55 {
		t.Fatalf("granted %v, %d used", granted(behind), p.Used())
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Wait(ctx, 80); !errors.Is(err, context.Canceled) || p.Waiting() != 0 || p.Used() != 55 {
		t.Errorf("%v, %d waiting, %d used", err, p.Waiting(), p.Used())
	}
}

func TestWorkIsLimitedToTheCores(t *testing.T) {
	b := New(Options{Limit: 512 << 20})
	n := 0
	for _, ok := b.Validation.Try(1); ok; _, ok = b.Validation.Try(1) {
		n++
	}
	if want := max(2, runtime.GOMAXPROCS(0)); n != want {
		t.Errorf("%d claims at a time, want %d", n, want)
	}
}

func TestAccountChargesOnlyWhatIsNotFree(t *testing.T) {
	a := Account{Pool: NewPool("", 100), Free: 10}
	for _, step := range []struct{ add, want int }{{10, 0}, {200, 200}, {-205, 0}, {6, 1}} {
		if a.Add(step.add); a.Pool.Used() != int64(step.want) {
			t.Errorf("after %+d: %d used, want %d", step.add, a.Pool.Used(), step.want)
		}
	}
	if a.Clear(); a.Pool.Used() != 0 {
		t.Errorf("%d used after Clear", a.Pool.Used())
	}
}

func TestPoolsLeaveRoomBelowTheLimit(t *testing.T) {
	for _, limit := range []int64{256 << 20, 512 << 20, 16 << 30} {
		b := New(Options{Limit: limit})
		sum := b.ParkedBytes + b.SessionBytes
		for _, u := range b.Usage() {
			sum += u.Size
		}
		http := b.HTTP.Bodies.Size() + b.HTTP.Reading.Size() + b.HTTP.Pages.Size()
		schemas := b.Schemas.Calls.Size()
		if sum-http-schemas > limit/4*3 || http > min(limit/16, 64<<20) || schemas > limit/64 {
			t.Errorf("the pools of %d MiB add up to %d MiB, %d of them for HTTP", limit>>20, sum>>20, http>>20)
		}
	}
}
