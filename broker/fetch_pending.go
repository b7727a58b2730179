package broker

import "github.com/karstlog/karst/cluster/replica"

// awaitPendingWrites follows the first attempt of a fetch. If the fetch has reached the end of its
// partitions, it waits for the acknowledged records that are not visible yet, because the client may
// stop reading at the high watermark. It then drops the attempt and returns true. A consumer that
// is behind never waits.
func (f *fetch) awaitPendingWrites() bool {
	if len(f.reads) == 0 {
		return false
	}
	var pending replica.PendingWrites
	for i := range f.items {
		switch it := &f.items[i]; {
		case it.idle() || it.err != nil:
		case it.res.Available > it.res.Slice.Len() || it.res.Pending != nil:
			return false
		default:
			pending.AddAfter(it.part, it.res.HighWatermark)
		}
	}
	if len(pending) == 0 {
		return false
	}
	for i := range f.items {
		f.items[i].dropRead()
	}
	f.reads = clearSlice(f.reads)
	pending.Wait(f.call.Ctx())
	return true
}
