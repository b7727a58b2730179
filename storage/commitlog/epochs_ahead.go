package commitlog

// IsAheadOf reports whether the last two batches of a log have leader epochs above newest, the
// partition's current one. The metadata is then older than the log. One such batch may be damage,
// since no checksum covers the epoch.
func IsAheadOf(l *Log, newest int32) bool {
	if l.LastEpoch() <= newest || l.Load() != nil {
		return false
	}
	last, _, err := findAt(l.segments.all(), l.End()-1)
	return err == nil && last.epoch > newest && last.base > l.LocalStart() && l.epochs.Load().at(last.base-1) > newest
}
