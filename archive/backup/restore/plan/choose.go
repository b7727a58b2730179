// Package plan makes the decisions of a restore: which backups (points) it reads, which topics it
// creates, what each partition copies, and how open transactions end.
package plan

import (
	"slices"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// Check refuses a request that contradicts itself.
func Check(q private.RestoreRequest) error {
	reason := ""
	switch {
	case q.As != "" && q.Topic == "":
		reason = "--as needs --topic"
	case metadata.IsInternal(q.Topic) || metadata.IsInternal(q.As):
		reason = "an internal topic is restored only with the whole cluster"
	case q.TakeOver && q.Topic != "":
		reason = "--take-over restores the whole cluster, so it takes no --topic"
	case q.TakeOver && q.From != "":
		reason = "--from never writes to its object store, so it cannot take it over: " +
			"start the brokers with it as --store"
	case q.AtMs < 0 || q.Exact && q.AtMs == 0:
		reason = "--exact needs --at, and that a time after 1970"
	default:
		return nil
	}
	return &controller.RequestError{Reason: reason}
}

// Choice names the one or two backups that a restore reads; see Source. A zero name means no
// backup.
type Choice struct{ Point, Next metadata.ObjectName }

// Decides reports whether the headers of some consecutive backups give the same first choice as
// those of all would. hasOldest and hasNewest say that the store has no earlier and no later one.
func Decides(heads []archive.PointHead, q private.RestoreRequest, hasOldest, hasNewest bool) bool {
	earlier, later := false, hasNewest
	for _, h := range heads {
		usable := (!h.Partial || q.Partial) && !passesOver(h, q)
		if q.AtMs != 0 && h.TimeMillis > q.AtMs {
			earlier, later = earlier || usable && hasOldest, later || usable || !q.Exact
		} else if usable && (q.Topic != "" || q.AtMs != 0 || h.Topics > 0) { // see checkNotEmptied
			earlier = true
		}
	}
	return earlier && later || hasOldest && hasNewest
}

// passesOver reports whether a request takes h only if there is no other point. The point of a
// deleted topic must not displace the backup of a cluster.
func passesOver(h archive.PointHead, q private.RestoreRequest) bool {
	return h.Deletion && q.Topic == ""
}

// Choices lists the backups that fit a request, the best first. The restore of a single topic takes
// the first choice that has the topic. heads are the headers of consecutive backups, oldest first,
// for which Decides is true. line is the descent of the store's owner.
func Choices(heads []archive.PointHead, q private.RestoreRequest, line archive.Line) ([]Choice, error) {
	if q.Point != "" && !q.Exact {
		return choicesByName(heads, q)
	}
	usable := slices.DeleteFunc(slices.Clone(heads), func(h archive.PointHead) bool { return h.Partial && !q.Partial })
	passed := func(h archive.PointHead) bool { return passesOver(h, q) }
	if others := slices.DeleteFunc(slices.Clone(usable), passed); len(others) > 0 {
		usable = others
	}
	var choices []Choice
	var next metadata.ObjectName
	for _, h := range slices.Backward(usable) {
		if q.AtMs == 0 || h.TimeMillis <= q.AtMs {
			if q.Exact && len(choices) == 0 && next.Generation != h.Name.Generation {
				advice := "run `kctl backup create` on its cluster, or leave --exact out"
				if len(line) > 0 && line[0].Generation > h.Name.Generation {
					advice = "the object store has changed hands since, so none will; leave --exact out"
				}
				return nil, archive.Refusedf("--exact needs a backup that continues the one of %s: %s",
					humanize.Timestamp(h.TimeMillis), advice)
			}
			choices = append(choices, Choice{Point: h.Name})
			if q.Exact && next.Generation == h.Name.Generation {
				// Backups of different owners of the store are not combined: after a take-over, the same
				// offsets may hold other records.
				choices[len(choices)-1].Next = next
			}
		}
		next = h.Name
	}
	if err := checkNotEmptied(usable, q); err != nil {
		return nil, err
	}
	switch {
	case len(choices) > 0:
		return choices, nil
	case q.Exact && len(usable) > 0:
		return []Choice{{Next: next}}, nil
	case len(usable) > 0:
		return nil, archive.Unknownf("there is no backup up to %s: the oldest is of %s; "+
			"--exact restores its records up to that time",
			humanize.Timestamp(q.AtMs), humanize.Timestamp(usable[0].TimeMillis))
	case len(heads) > 0:
		return nil, archive.Refusedf("the object store has only partial backups, which may lack records or hold half " +
			"a transaction: add --partial to accept that")
	}
	return nil, archive.Unknownf("the object store has no backup")
}

// checkNotEmptied refuses to restore a whole cluster from the newest backup if that has no topics
// and an older backup has some. Scheduled backups go on after somebody has deleted all topics, so
// the newest is probably not the one that the user wants. The user can still ask for it by name or
// time.
func checkNotEmptied(usable []archive.PointHead, q private.RestoreRequest) error {
	if q.Topic != "" || q.AtMs != 0 {
		return nil
	}
	for i, h := range slices.Backward(usable) {
		if h.Topics > 0 && i < len(usable)-1 {
			return archive.Refusedf("the newest backup has no topics: the last one with some is --point %s, of %s",
				archive.FormatName(h.Name), humanize.Timestamp(h.TimeMillis))
		} else if h.Topics > 0 {
			break
		}
	}
	return nil
}

// skippedPartial returns the newest backup that fits the request's time, if it was skipped only
// because it is partial, as were all others after the chosen one. The user is then warned, because
// a single partition without a leader can make all backups partial for days.
func skippedPartial(heads []archive.PointHead, chosen metadata.ObjectName, q private.RestoreRequest,
) (newest archive.PointHead, ok bool) {
	for _, h := range slices.Backward(heads) {
		switch {
		case h.Name == chosen:
			return newest, ok
		case q.AtMs != 0 && h.TimeMillis > q.AtMs, passesOver(h, q):
		case !h.Partial || q.Partial || q.Exact:
			return newest, false
		case !ok:
			newest, ok = h, true
		}
	}
	return newest, false
}

// NoTopic returns the error for a topic that none of the backups from Choices has. The message says
// which backups were not searched.
func NoTopic(heads []archive.PointHead, q private.RestoreRequest) error {
	if q.Point != "" && !q.Exact {
		return archive.Unknownf("the backup %s lacks the topic %s", q.Point, q.Topic)
	}
	when, partial := "", ""
	if q.AtMs != 0 {
		when = " up to " + humanize.Timestamp(q.AtMs)
	}
	if !q.Partial && slices.ContainsFunc(heads, func(h archive.PointHead) bool { return h.Partial }) {
		partial = " (only --partial looks into the partial ones)"
	}
	return archive.Unknownf("no backup%s has the topic %s%s: it did not exist, or lacked karst.backup=true",
		when, q.Topic, partial)
}

func choicesByName(heads []archive.PointHead, q private.RestoreRequest) ([]Choice, error) {
	i := slices.IndexFunc(heads, func(h archive.PointHead) bool { return archive.FormatName(h.Name) == q.Point })
	switch {
	case i < 0:
		return nil, archive.Unknownf("there is no backup %q: `kctl backup list` names them", q.Point)
	case heads[i].Partial && !q.Partial:
		return nil, archive.Refusedf("the backup %s is partial, so it may lack records or hold half a transaction: "+
			"add --partial to accept that", q.Point)
	}
	return []Choice{{Point: heads[i].Name}}, nil
}
