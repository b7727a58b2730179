package memory

import (
	"context"
	"errors"
	"runtime"
	"testing"
)

func granted(t *PendingReservation) bool {
	select {
	case <-t.Granted():
		return true
	default:
		return false
	}
}

func release(t *PendingReservation) {
	c := t.Reservation()
	c.Release()
}

func TestOversizedReservationIsGrantedWhenPoolIsEmpty(t *testing.T) {
	p := NewPool("", 100)
	first, _ := p.TryReserve(60)
	if _, ok := p.TryReserve(60); ok {
		t.Fatal("120 of 100 bytes are claimed")
	}
	huge := p.QueueReservation(500)
	if _, ok := p.TryReserve(1); ok || granted(huge) {
		t.Fatalf("beside a claim: jumped the line %v, huge claim granted %v", ok, granted(huge))
	}
	first.Release()
	first.Release()
	next := p.QueueReservation(1)
	if !granted(huge) || granted(next) || p.Used() != 500 {
		t.Fatalf("alone: granted %v, next %v, %d used", granted(huge), granted(next), p.Used())
	}
	release(huge)
	if !granted(next) || p.Used() != 1 || p.Waiting() != 0 {
		t.Errorf("afterwards: next %v, %d used, %d waiting", granted(next), p.Used(), p.Waiting())
	}
}

func TestSmallReservationsOvertakeLargeWithoutStarvation(t *testing.T) {
	p := NewPool("", 1000)
	held := p.QueueReservation(10)
	large := p.QueueReservation(1000)
	passed := 0
	for ; !granted(large); passed++ { // the small reservations overlap, so the pool is never empty by chance
		if passed > 1000 {
			t.Fatal("the large claim starves")
		}
		next := p.QueueReservation(10)
		release(held)
		held = next
	}
	if passed < 50 {
		t.Errorf("only %d small claims passed", passed)
	}
}

func TestCancelledTicketHoldsNoMemory(t *testing.T) {
	p := NewPool("", 100)
	first := p.QueueReservation(60)
	blocked, behind := p.QueueReservation(50), p.QueueReservation(55)
	blocked.Cancel()
	first.Cancel() // was granted
	if !granted(behind) || p.Used() != 55 {
		t.Fatalf("granted %v, %d used", granted(behind), p.Used())
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Reserve(ctx, 80); !errors.Is(err, context.Canceled) || p.Waiting() != 0 || p.Used() != 55 {
		t.Errorf("%v, %d waiting, %d used", err, p.Waiting(), p.Used())
	}
}

func TestCPUWorkPoolGrantsOneReservationPerCore(t *testing.T) {
	b := New(Options{Limit: 512 << 20})
	n := 0
	for _, ok := b.Validation.TryReserve(1); ok; _, ok = b.Validation.TryReserve(1) {
		n++
	}
	if want := max(2, runtime.GOMAXPROCS(0)); n != want {
		t.Errorf("%d claims at a time, want %d", n, want)
	}
}

func TestAccountChargesOnlyBytesAboveFreeAllowance(t *testing.T) {
	a := Account{Pool: NewPool("", 100), Free: 10}
	for _, step := range []struct{ add, want int }{{10, 0}, {200, 200}, {-205, 0}, {6, 1}} {
		a.Add(step.add)
		if a.Pool.Used() != int64(step.want) {
			t.Errorf("after %+d: %d used, want %d", step.add, a.Pool.Used(), step.want)
		}
	}
	a.Clear()
	if a.Pool.Used() != 0 {
		t.Errorf("%d used after Clear", a.Pool.Used())
	}
}

// All pools and the cache of parsed schemas take at most three quarters of the memory limit, or
// five sixths with an object store. With a full schema registry, the total still stays below
// GCSoftLimit.
func TestPoolsLeaveHeadroomBelowMemoryLimit(t *testing.T) {
	for _, limit := range []int64{128 << 20, 256 << 20, 512 << 20, 1 << 30, 2 << 30, 16 << 30} {
		for cache, bound := range map[int64]int64{0: limit / 4 * 3, 1 << 40: limit / 6 * 5} {
			b := New(Options{Limit: limit, Cache: cache})
			sum := b.ParkedFetchBytes + b.FetchSessionBytes + int64(b.Schemas.ParsedBytes)
			for _, u := range b.Usage() {
				sum += u.Size
			}
			if sum > bound {
				t.Errorf("the pools of %d MiB add up to %d MiB (store: %v)", limit>>20, sum>>20, cache > 0)
			}
			if sum += int64(b.Schemas.StoredBytes); sum > GCSoftLimit(limit) {
				t.Errorf("a full registry makes that %d MiB of %d (store: %v)", sum>>20, limit>>20, cache > 0)
			}
		}
	}
}

func TestAThousandSmallRequestsFitInto512MiB(t *testing.T) {
	if size := New(Options{Limit: 512 << 20}).Clients.Requests.Small.Size(); size < 1000*64<<10 {
		t.Errorf("small requests have %d MiB", size>>20)
	}
}

func TestHTTPPoolsGet64MiBWithNoLimitOrAtLeast1GiB(t *testing.T) {
	for _, limit := range []int64{0, 1 << 30, 16 << 30} {
		if h := New(Options{Limit: limit}).HTTP; h.Bodies.Size()+h.Reading.Size()+h.Pages.Size() != 64<<20 {
			t.Errorf("with a limit of %d MiB, its pages have %d MiB", limit>>20, h.Pages.Size()>>20)
		}
	}
}
