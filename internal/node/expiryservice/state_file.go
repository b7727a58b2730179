package expiryservice

import (
	"context"
	"encoding/json"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

const (
	// fileName holds the broker's last expiry.PeerMessage.
	fileName = "agreement.json"
	// saveInterval is how often the file is written if only the time has changed.
	saveInterval = time.Minute
)

// load returns the state that the last run stored. Kafka and earlier releases store none, but their
// checkpoint files show approximately when they stopped.
func (s *Service) load() expiry.PeerMessage {
	var stored, guessed expiry.PeerMessage
	b, found, err := vfs.ReadFile(s.o.FS, filepath.Join(s.o.Dir, fileName))
	if found && err == nil {
		err = json.Unmarshal(b, &stored)
	}
	switch {
	case err != nil:
		s.o.Logger.Warn("cannot read the time at which this broker last ran; assuming a long downtime, which "+
			"briefly delays the deletion of expired data", "file", fileName, "err", err)
		return expiry.PeerMessage{Steady: time.Unix(0, 0), Ran: time.Unix(0, 0)}
	case found:
		return stored
	}
	for _, dir := range s.o.LogDirs {
		if f, err := s.o.FS.Stat(filepath.Join(dir, files.RecoveryPointFile)); err == nil && f.ModTime().After(guessed.Ran) {
			guessed.Steady, guessed.Ran = f.ModTime().Round(0), f.ModTime().Round(0)
		}
	}
	return guessed
}

// runSaves writes the file on each wake-up at which it is out of date, and once more when ctx ends.
func (s *Service) runSaves(ctx context.Context, wake <-chan struct{}) {
	var saved expiry.PeerMessage
	for ended := false; !ended; {
		select {
		case <-ctx.Done():
			ended = true
		case <-wake:
		}
		s.mu.Lock()
		m := s.state.MessageToPersist(s.read())
		s.mu.Unlock()
		if !ended && m.Steady.Sub(saved.Steady).Abs() < saveInterval && m.Ran.Sub(saved.Ran).Abs() < saveInterval &&
			m.Hash == saved.Hash {
			continue
		}
		b, err := json.Marshal(m)
		if err == nil {
			err = vfs.WriteAtomic(s.o.FS, filepath.Join(s.o.Dir, fileName), b)
		}
		if err == nil {
			saved = m
		}
		// A full disk has its own finding, and an outdated file only makes the next startup more
		// cautious.
		s.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindCheckpoints, Name: fileName}, files.IgnoreDiskFull(err))
	}
}
