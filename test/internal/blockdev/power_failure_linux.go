package blockdev

// This file has the server's side of a power failure.

// PowerFailure is a power failure that begins at a flush, before the flush has any effect.
type PowerFailure struct {
	Devices []int // the devices that fail; a flush of the first triggers the failure
	FlushTrigger
}

// FlushTrigger selects a flush. The zero value selects the next one.
type FlushTrigger struct {
	// A flush qualifies if it would make at least this many sectors of data in Extents durable.
	Sectors int
	Extents []Extent
	Skip    int // how many qualifying flushes succeed first
}

// PowerRestore is the end of a device's power failure.
type PowerRestore struct {
	Device int
	SectorLossOptions
}

func (s *devices) Arm(f PowerFailure, _ *none) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.armed = &f
	return nil
}

func (s *devices) Disarm(none, *none) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.armed = nil
	return nil
}

func (s *devices) Failed(id int, failed *bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	*failed = s.files[id].medium.failed
	return nil
}

func (s *devices) failIfDueLocked(flushed *file) {
	a := s.armed
	if a == nil || s.files[a.Devices[0]] != flushed || len(flushed.medium.volatileData(a.Extents)) < a.Sectors {
		return
	}
	if a.Skip--; a.Skip < 0 {
		s.failLocked(a.Devices)
	}
}

func (s *devices) Fail(ids []int, _ *none) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failLocked(ids)
	return nil
}

func (s *devices) failLocked(ids []int) {
	s.armed = nil
	for _, id := range ids {
		if f := s.files[id]; !f.medium.failed {
			f.held = true
			f.medium.fail()
		}
	}
}

func (s *devices) Release(id int, _ *none) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[id].held = false
	s.changed.Broadcast()
	return nil
}

func (s *devices) EndFailures(none, *none) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.armed = nil
	for _, f := range s.files {
		f.held = false
	}
	s.changed.Broadcast()
	return nil
}

func (s *devices) Restore(r PowerRestore, d *TornSectors) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	*d = s.files[r.Device].medium.restore(r.SectorLossOptions)
	return nil
}
