package private

import "slices"

// IsMirroring reports whether the mirror is currently reading from its source cluster.
func (m Mirror) IsMirroring() bool {
	return m.State == StateMirroring || m.State == StateFailed || slices.ContainsFunc(m.Topics, func(t MirrorTopic) bool {
		return m.State != StatePaused && t.State != StatePaused && !t.Ended()
	})
}

// Ending reports whether a cut-over or a failover of some topics is under way.
func (m Mirror) Ending() bool {
	return m.State == StateStopping || slices.ContainsFunc(m.Topics, func(t MirrorTopic) bool { return t.State == StateStopping })
}

// Ended reports whether the topic's copy is over.
func (t MirrorTopic) Ended() bool {
	return t.EndedAtMs != 0 || t.State == StateStopped || t.State == StateReturning || t.State == StateReturned
}

// FailedOver reports whether a failover has ended the topic's copy.
func (t MirrorTopic) FailedOver() bool { return t.EndedAtMs != 0 && len(t.Ends) == 0 }

// Missed counts the offsets that the source deleted before they were copied.
func (t MirrorTopic) Missed() (n int64) {
	for _, p := range t.Partitions {
		n += p.Missed
	}
	return n
}

// SkippedOfKind returns the notes in Skipped that have a kind.
func (x MirrorMetadata) SkippedOfKind(kind string) []MirrorNote {
	return slices.DeleteFunc(slices.Clone(x.Skipped), func(n MirrorNote) bool { return n.Kind != kind })
}

// NotMirrored returns a note for each topic that a running mirror selects and does not copy.
func (m Mirror) NotMirrored() []MirrorNote {
	if !m.IsMirroring() {
		return nil
	}
	return m.SkippedOfKind(NoteNotMirrored)
}
