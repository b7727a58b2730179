package commitlog

// IngestRewind is a one-time truncation of an ingesting partition, after which it ingests the
// records again. It has the fields of metadata.IngestRewind.
type IngestRewind struct {
	Epoch, Previous int32
	To              int64
}

// RewindIngest applies a metadata.IngestRewind: it truncates the log at r.To, at most once for each
// r.Epoch. It empties the log instead if the log has also missed the previous rewind, or if
// compaction has dropped records that were superseded by records above r.To. The caller must have
// passed current to SetEpoch. Unless the caller has observed the rewind being issued, it must call
// IsIngestRewindUnconfirmed first.
//
// It returns the previous log end offset, or -1 if it has removed nothing.
func (l *Log) RewindIngest(current int32, r IngestRewind) (before int64, err error) {
	if due, err := l.rewindDue(r); !due {
		return -1, err
	}
	switch before = l.End(); {
	case before == 0:
	case l.rewindEmpties(r):
		err = l.TruncateFully(current, 0)
	default:
		err = l.TruncateTo(current, r.To)
	}
	if err != nil {
		return -1, err
	}
	if l.End() == before {
		before = -1
	}
	return before, l.raiseRewoundMark(r.Epoch)
}

// IsIngestRewindUnconfirmed reports whether RewindIngest would remove records only because the log
// has no mark of any rewind. The log may then have applied r already, and lost the file that
// recorded this.
func (l *Log) IsIngestRewindUnconfirmed(r IngestRewind) (bool, error) {
	if due, err := l.rewindDue(r); !due {
		return false, err
	}
	return l.gaps.rewound.get() == 0 && l.End() > 0 && (r.To < l.End() || l.rewindEmpties(r)), nil
}

// MarkIngestRewound records that the log needs no rewind of the given leader epoch or an earlier
// one. That holds until the log is closed even if the mark cannot be written.
func (l *Log) MarkIngestRewound(epoch int32) error {
	mark := &l.gaps.rewound
	defer func() { mark.offset.Store(max(mark.get(), int64(epoch))) }()
	if err := l.dir().stallError(); err != nil || l.hasRewoundFile(epoch) {
		return err
	}
	return l.raiseRewoundMark(epoch)
}

// rewindDue reports whether there is no evidence that the log has applied r. It loads the log only
// if neither the last batch nor a file name provides such evidence.
func (l *Log) rewindDue(r IngestRewind) (bool, error) {
	if l.isPastRewind(r.Epoch) || l.hasRewoundFile(r.Epoch) {
		return false, nil
	}
	err := l.readyToWrite()
	return err == nil && !l.isPastRewind(r.Epoch), err
}

// isPastRewind reports whether the mark, or a batch that was written after the rewind of the given
// leader epoch, shows that the log has carried out that rewind.
func (l *Log) isPastRewind(epoch int32) bool {
	return l.gaps.rewound.get() >= int64(epoch) || l.LastEpoch() >= epoch
}

func (l *Log) hasRewoundFile(epoch int32) bool {
	_, err := l.fs().Stat(l.gaps.rewound.path(l.path(), int64(epoch)))
	return err == nil
}

func (l *Log) rewindEmpties(r IngestRewind) bool {
	return r.To == 0 || !l.isPastRewind(r.Previous) || l.config.Load().Compact && r.To < l.removals.CompactedBelow()
}

func (l *Log) raiseRewoundMark(epoch int32) error {
	defer l.health.reportOffline()
	l.writer.mu.Lock() // so that a move cannot switch directories meanwhile
	defer l.writer.mu.Unlock()
	return l.health.writeFailed(l.gaps.rewound.raise(l.fs(), l.path(), int64(epoch)))
}
