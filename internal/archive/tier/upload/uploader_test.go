package upload

import (
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

func (p *part) endTxn(id int64, commit bool) int64 {
	b := batch.EndTxnMarker(batch.TxnMarker{ProducerID: id, Commit: commit, Timestamp: time.Now().UnixMilli()})
	a, err := p.AppendTxnMarker(b, replica.TxnMarkerOptions{Epoch: -1, Now: time.Now()})
	p.must(err)
	p.written = append(p.written, b...)
	return a.First
}

// The log gets transactions, segment rolls and elections, while requests to the store fail, take
// effect late or lose their responses.
//
// The archive has the log's bytes, epochs, producers and aborted transactions, whichever requests
// fail.
func TestArchiveMatchesLogDespiteStoreFailures(t *testing.T) {
	for seed := range uint64(4) {
		withFixture(t, func(t *testing.T, r *fixture) {
			r.create(1, tiered, "local.retention.ms=20000", "segment.ms=15000")
			p, random := r.part(0), rand.New(rand.NewPCG(seed, 0))
			var requests atomic.Uint64
			r.store.SetFaultFunc(func(objstoretest.Request) objstoretest.Fault {
				faults := [16]objstoretest.Fault{
					{Err: objstoretest.ErrUnavailable}, {LoseResponse: true}, {Delay: 30 * time.Second, Late: true}, {Delay: 3 * time.Second},
				}
				return faults[rand.New(rand.NewPCG(seed, requests.Add(1))).IntN(len(faults))]
			})
			var aborted []files.AbortedTxn
			var epochs []files.EpochStart
			open, sequences := map[int64]int64{}, map[int64]int32{}
			for range 400 {
				id, epoch, end := 1+random.Int64N(3), int32(p.epoch()), p.log().End()
				first, isOpen := open[id]
				switch n := random.IntN(40); {
				case n == 0:
					r.elect()
				case n < 6:
					time.Sleep(time.Duration(random.IntN(10_000)) * time.Millisecond)
				case n < 10 && isOpen:
					last := p.endTxn(id, n%2 == 0)
					if n%2 == 1 {
						aborted = append(aborted, files.AbortedTxn{ProducerID: id, First: first, Last: last})
					}
					delete(open, id)
				default:
					o := batch.BuilderOptions{ProducerID: id, BaseSequence: sequences[id], Transactional: true}
					p.append(o, "k", make([]byte, random.IntN(2000)))
					if !isOpen {
						open[id] = end
					}
					sequences[id]++
				}
				if p.log().End() > end && (len(epochs) == 0 || epochs[len(epochs)-1].Epoch != epoch) {
					epochs = append(epochs, files.EpochStart{Epoch: epoch, Start: end})
				}
			}
			r.store.SetFaultFunc(nil)
			pass(3 * time.Minute)
			p.checkArchived()

			c, got := p.catalog(), []files.AbortedTxn(nil)
			for _, obj := range c.DataObjects {
				index, err := p.stored().ReadIndex(t.Context(), obj)
				r.must(err)
				got = append(got, index.Aborted...)
			}
			ps, _, _ := producer.DecodeSnapshot(c.Producers, 100)
			diff := cmp.Diff(aborted, got) + cmp.Diff(epochs, c.Epochs) + cmp.Diff(p.log().Producers(), ps.DescribeProducers())
			if diff != "" {
				t.Errorf("seed %d: %s", seed, diff)
			}
			if log := p.log(); c.StableOffset != log.StableOffset() || log.Start() != 0 || log.LocalStart() != log.End() {
				t.Errorf("seed %d: stable at %d and %d, starts %d and %d",
					seed, c.StableOffset, log.StableOffset(), log.Start(), log.LocalStart())
			}
		})
	}
}

func TestLeaderDeposedAtAnyStepCommitsNothing(t *testing.T) {
	for _, step := range []string{".piece", ".catalog", "owner", "commit"} {
		withFixture(t, func(t *testing.T, r *fixture) {
			r.create(1, tiered, keepsNone)
			p, release := r.part(0), make(chan struct{})
			p.write(20)
			r.store.SetFaultFunc(func(q objstoretest.Request) objstoretest.Fault {
				if strings.HasSuffix(q.Name, step) {
					return objstoretest.Fault{Hold: release, Late: true}
				}
				return objstoretest.Fault{}
			})
			r.intercept(func(propose func() error) error { <-release; return propose() })
			pass(0)
			r.elect()
			close(release)
			time.Sleep(time.Second)
			if p.pointer().Exists() || p.log().LocalStart() != 0 || p.state().Error != "" {
				t.Errorf("deposed at the %s: %+v", step, p.state())
			}
			pass(interval)
			p.checkArchived()
		})
	}
}

func TestCommitWithLostResponseIsNotUploadedAgain(t *testing.T) {
	for _, applied := range []bool{true, false} {
		withFixture(t, func(t *testing.T, r *fixture) {
			r.create(1, tiered, keepsNone)
			r.intercept(func(propose func() error) error {
				r.intercept(nil)
				if applied {
					r.must(propose())
				}
				return &quorum.UnknownOutcomeError{}
			})
			p := r.part(0)
			p.write(3)
			pass(0)
			p.checkArchived()
			puts := r.store.RequestCount(objstore.OpPut)
			if puts != 2 || p.state().UploadStatus != (kctlmsg.UploadStatus{LocalBytes: p.log().Size()}) {
				t.Errorf("applied=%t: %d PUTs, and the status is %+v", applied, puts, p.state())
			}
		})
	}
}

// A broker commits at most once a second, and idle partitions cause no request.
func TestCommitsAreBatchedAndIdlePartitionsMakeNoRequests(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(60, tiered, keepsNone)
		r.store.SetFault(objstoretest.Fault{Delay: 300 * time.Millisecond}, objstore.OpPut)
		for i := range int32(50) {
			r.part(i).write(1)
		}
		pass(2 * interval)
		puts, gets, proposals := r.store.RequestCount(objstore.OpPut), r.store.RequestCount(objstore.OpGet), len(r.proposals)
		for i, at := range r.proposals[1:] {
			if pause := at.Sub(r.proposals[i]); pause < time.Second {
				t.Errorf("commit %d came after %s", i+1, pause)
			}
		}
		s := r.Status(kctlmsg.DescribeArchiveRequest{}).Topics[0]
		if puts != 100 || proposals < 2 || proposals > 5 || s.LagBytes != 0 {
			t.Errorf("%d PUTs and %d commits for 50 partitions, and the status is %+v", puts, proposals, s)
		}
		pass(3 * time.Minute)
		gets = r.store.RequestCount(objstore.OpGet) - gets
		if r.store.RequestCount(objstore.OpPut) != puts || gets != 3 ||
			len(r.proposals) != proposals || len(r.Uploader.mu.states) != 0 {
			t.Errorf("three idle minutes took %d GETs, or a PUT or commit; %d are tracked",
				gets, len(r.Uploader.mu.states))
		}
	})
}

func TestOnlyFullDataObjectsAreUploadedEarly(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered)
		p := r.part(0)
		p.write(16*maxDataObjects + 16*2 + 3)
		pass(0)
		s := p.state()
		if len(p.catalog().DataObjects) != maxDataObjects+2 || s.LagBytes != int64(len(p.written))-s.ArchivedBytes || s.LagMs != 0 {
			t.Errorf("%d pieces, and the status is %+v", len(p.catalog().DataObjects), s)
		}
		pass(time.Minute)
		p.checkArchived()
	})
}

func TestSegmentRolledByAgeIsUploaded(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, "segment.ms=20000")
		p := r.part(0)
		p.write(1)
		pass(30 * time.Second)
		p.checkArchived()
	})
}

func TestArchiveIsNotClearedIfTieringIsReenabled(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, backedUp)
		p, release := r.part(0), make(chan struct{})
		p.write(16)
		pass(0)
		r.intercept(func(propose func() error) error { <-release; return propose() })
		r.alter("karst.backup=false")
		pass(0)
		r.alter(tiered, keepsNone)
		pass(interval)
		r.intercept(nil)
		close(release)
		pass(interval)
		if p.log().Start() != 0 || p.log().LocalStart() != 16 {
			t.Errorf("the log starts at %d, and locally at %d", p.log().Start(), p.log().LocalStart())
		}
	})
}

func TestFailingPartitionBacksOffWithoutBlockingOthers(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(3, tiered, keepsNone)
		hangs, fails, works := r.part(0), r.part(1), r.part(2)
		var attempts atomic.Int32
		r.store.SetFaultFunc(func(q objstoretest.Request) (f objstoretest.Fault) {
			if strings.HasPrefix(q.Name, archive.PartitionPrefix(hangs.id)) {
				f.Hold = make(chan struct{})
			} else if strings.HasPrefix(q.Name, archive.PartitionPrefix(fails.id)) {
				f.Err = objstore.ErrDenied
				attempts.Add(1)
			}
			return f
		})
		for range 30 {
			hangs.write(1)
			fails.write(1)
			works.write(1)
			pass(0)
			works.checkArchived()
		}
		for _, p := range []*part{hangs, fails} {
			if s := p.state(); s.Error == "" || s.LagMs < 140_000 || s.LagBytes != int64(len(p.written)) || s.LocalStart != 0 {
				t.Errorf("partition %d has the status %+v", p.id.Partition, s)
			}
		}
		if n := attempts.Load(); n < 4 || n > 8 {
			t.Errorf("%d attempts in 30 intervals", n)
		}
		r.store.SetFaultFunc(nil)
		pass(2 * time.Minute)
		hangs.checkArchived()
		fails.checkArchived()
	})
}

func TestOutageDeletesNothingAndUploadsCatchUp(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, "local.retention.ms=70000", rolling)
		p := r.part(0)
		p.write(16)
		pass(0)
		p.checkArchived()
		r.store.SetFault(objstoretest.Fault{Hold: make(chan struct{})})
		for range 30 {
			p.write(5)
			pass(0)
		}
		s := r.Status(kctlmsg.DescribeArchiveRequest{})
		if s.HaltReason == "" || s.Topics[0].LagMs < 100_000 || p.log().LocalStart() > 16 {
			t.Errorf("the local log starts at %d, and the status is %+v", p.log().LocalStart(), s)
		}
		r.store.SetFaultFunc(nil)
		pass(2 * time.Minute)
		p.checkArchived()
		if s := p.state(); s.LocalStart != p.log().End() || s.UploadStatus != (kctlmsg.UploadStatus{}) {
			t.Errorf("afterwards the status is %+v", s)
		}
	})
}

// Unless the store is known to be the cluster's, nothing is committed and no segment is deleted.
func TestStoreOfAnotherOwnerHaltsUploadsAndDeletion(t *testing.T) {
	for reason, owner := range map[string][]byte{
		"the same mounted shared directory": nil,
		"(generation 2)":                    archive.StoreOwner{Generation: 2}.Encode(),
		"cannot determine":                  []byte("x"),
	} {
		withFixture(t, func(t *testing.T, r *fixture) {
			r.create(1, tiered, "local.retention.ms=30000")
			p, ours := r.part(0), r.store.RawObject(archive.OwnerKey)
			p.write(16)
			pass(0)
			r.store.SetRawObject(archive.OwnerKey, owner) // the next upload is under way before the periodic check
			p.write(16)
			pass(0)
			puts := r.store.RequestCount(objstore.OpPut)
			pass(2 * time.Minute)
			halted := r.Status(kctlmsg.DescribeArchiveRequest{}).HaltReason
			s := p.state()
			if !strings.Contains(halted, reason) || s.ArchivedEnd != 16 || r.store.RequestCount(objstore.OpPut) != puts {
				t.Errorf("halted is %q, want %q; the status is %+v", halted, reason, s)
			}
			r.store.SetRawObject(archive.OwnerKey, ours)
			pass(2 * interval)
			p.checkArchived()

			r.alter("local.retention.ms=-2")
			p.write(16)
			pass(0)
			local := p.log().LocalStart()
			r.store.SetRawObject(archive.OwnerKey, owner) // nothing is to be uploaded now
			pass(time.Minute)
			r.alter(keepsNone)
			pass(time.Minute)
			if p.log().LocalStart() != local || p.pointer().End != 48 {
				t.Errorf("the periodic check has not stopped the deletion: %+v", p.state())
			}
		})
	}
}

func TestOwnershipChangesTakeEffectImmediately(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, "local.retention.ms=30000")
		p := r.part(0)
		p.write(16)
		pass(0)
		log := p.log()
		r.change(metadata.ReleaseStoreOwnership{})
		pass(time.Minute)
		halted := r.Status(kctlmsg.DescribeArchiveRequest{}).HaltReason
		if !strings.Contains(halted, "store claim") || log.LocalStart() != 0 {
			t.Errorf("halted is %q, and the local log starts at %d", halted, log.LocalStart())
		}

		r.claim(2)
		time.Sleep(time.Second)
		if r.o.Owner.HaltReason() != nil {
			t.Errorf("a second after a new claim: %v", r.o.Owner.HaltReason())
		}
		r.elect() // without a reader of the store, the leader of the recovered cluster has waited
		r.alter(backedUp)
		p.write(1)
		r.claim(3)
		r.must(p.uploadForBackup(17)) // it does not wait for the periodic check
	})
}

func TestDiskCorruptionIsNotArchived(t *testing.T) {
	for name, c := range map[string]struct {
		position     int64 // in the last batch of the second data object, whose offset is 31
		whileWriting bool
	}{"a record": {100, false}, "an offset": {7, false}, "after the check": {100, true}} {
		withFixture(t, func(t *testing.T, r *fixture) {
			r.create(1, tiered, keepsNone)
			p := r.part(0)
			p.write(40)
			corrupt := func() {
				f, err := r.disk.OpenFile(files.SegmentPath(p.log().Dir(), 0, files.SuffixLog), os.O_RDWR, 0)
				r.must(err)
				_, err = f.WriteAt([]byte{32}, int64(len(p.written))/40*31+c.position)
				r.must(err)
				r.must(f.Close())
			}
			if c.whileWriting {
				r.SetUploadRateLimit(dataObjectBytes / 10) // the second data object waits between its verification and its upload
				pass(0)
			}
			corrupt()
			pass(time.Minute)
			p.written = p.written[:len(p.written)/40*16] // the first data object is intact
			p.checkArchived()
			if s := p.state(); s.Error == "" || s.LocalStart != 0 || p.log().KnownCorruption() == nil {
				t.Errorf("%s: the status is %+v, and the damage %v", name, s, p.log().KnownCorruption())
			}
		})
	}
}

func TestSmallDataObjectsAreMerged(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, backedUp)
		p := r.part(0)
		p.append(batch.BuilderOptions{ProducerID: 1, Transactional: true}, "k", []byte("v"))
		p.endTxn(1, false)
		defer r.PauseBackupUploads()()
		for range 2*archive.DataObjectsPerMerge + 1 {
			p.append(batch.BuilderOptions{ProducerID: 2, BaseSequence: -1}, "k", nil)
			r.must(p.uploadForBackup(p.log().End()))
		}
		p.checkArchived()
		var merges []int32
		for _, obj := range p.catalog().DataObjects {
			merges = append(merges, obj.Merges)
		}
		if first := p.catalog().DataObjects[0]; !slices.Equal(merges, []int32{1, 1, 0}) || first.AbortedFrom != 0 {
			t.Errorf("the pieces were merged %v times, and the first is %+v", merges, first)
		}
	})
}

func TestRetentionRaisesTheStartBeforeTheCatalogShrinks(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, "retention.bytes=50000")
		p := r.part(0)
		p.write(48) // all of it is also local, and counts once
		pass(interval)
		p.checkArchived()

		r.store.SetFault(objstoretest.Fault{Delay: interval}, objstore.OpPut)
		p.write(18)
		pass(0)
		if p.log().Start() != 16 || p.pointer().Start != 0 {
			t.Errorf("before the commit the log starts at %d, and the pointer is %+v", p.log().Start(), p.pointer())
		}
		pass(2 * time.Minute)
		p.written = p.written[len(p.written)/66*16:]
		p.checkArchived()

		_, err := p.DeleteRecords(20)
		r.must(err)
		pass(2 * interval)
		p.checkArchived()
		if p.pointer().Start != 20 { // inside the first data object, which stays
			t.Errorf("after DeleteRecords the pointer is %+v", p.pointer())
		}

		r.alter("retention.ms=1000")
		pass(2 * interval)
		p.written = nil
		if p.log().Start() != 66 || p.log().Size() != 0 {
			t.Errorf("after retention.ms the log starts at %d and has %d bytes", p.log().Start(), p.log().Size())
		}
		p.checkArchived()
		r.alter("retention.ms=-1")
		p.write(1)
		pass(2 * time.Minute)
		p.checkArchived()
	})
}

func TestRetentionAppliesWithRemoteCopyDisabled(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, "retention.ms=100000", rolling)
		p := r.part(0)
		p.write(16)
		pass(0)
		r.alter("remote.log.copy.disable=true")
		archived := len(p.written)
		p.write(20)
		pass(70 * time.Second)
		p.written = p.written[:archived]
		p.checkArchived()
		pass(time.Minute)
		if pointer := p.pointer(); pointer.Bytes != 0 || pointer.Start != 36 || p.log().Size() != 0 {
			t.Errorf("the pointer is %+v, and the log has %d bytes", pointer, p.log().Size())
		}
	})
}

func TestBackfillLeavesTheDiskButStaysInTheStoreForTheGracePeriod(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, "retention.ms=600000")
		r.recordAge = 30 * 24 * time.Hour
		p := r.part(0)
		p.write(20)
		pass(time.Minute)
		if p.log().Start() != 0 || p.log().LocalStart() != 20 {
			t.Fatalf("the log starts at %d, and locally at %d", p.log().Start(), p.log().LocalStart())
		}
		reads := r.store.RequestCount(objstore.OpGet)
		pass(8 * time.Minute)
		// The only reads that remain are the checks of the store's owner.
		if n := r.store.RequestCount(objstore.OpGet) - reads; n > int(8*time.Minute/interval)+1 {
			t.Errorf("%d reads during the grace period", n)
		}
		p.checkArchived()
		pass(2 * time.Minute)
		if p.log().Start() != 20 || p.pointer().Bytes != 0 {
			t.Errorf("at the end the log starts at %d, and the pointer is %+v", p.log().Start(), p.pointer())
		}
	})
}

func TestRestoreSuspendsRetentionButNotUploads(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, "retention.ms=20000", keepsNone)
		p := r.part(0)
		p.write(5)
		r.change(metadata.AlterIngest{Changes: []metadata.IngestChange{{
			TopicID: topicID, Step: metadata.IngestStepBegin,
			Ingest: metadata.Ingest{Phase: metadata.IngestPhaseRunning, Owner: "a restore", HoldRetention: true},
		}}})
		pass(time.Minute)
		p.checkArchived()
		if p.log().Start() != 0 || p.log().LocalStart() != 5 {
			t.Errorf("the log starts at %d, and locally at %d", p.log().Start(), p.log().LocalStart())
		}
		r.change(metadata.AlterIngest{Changes: []metadata.IngestChange{{
			TopicID: topicID, Step: metadata.IngestStepUpdate,
			Ingest: metadata.Ingest{Phase: metadata.IngestPhaseRunning, Owner: "a mirror"},
		}}})
		pass(interval)
		if p.pointer().Start != 5 {
			t.Errorf("a copy without a hold has the pointer %+v", p.pointer())
		}
	})
}

func TestArchiveIsResetIfCatalogIsLostOrAllRecordsAreDeleted(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, backedUp)
		p := r.part(0)
		p.write(16)
		pass(0)
		r.store.SetRawObject(archive.CatalogKey(p.id, p.pointer().Catalog), nil)
		p.write(16)
		pass(3 * interval)
		p.checkArchived()

		p.append(batch.BuilderOptions{ProducerID: 9, Transactional: true}, "k", nil)
		p.written = nil
		_, err := p.DeleteRecords(33)
		r.must(err)
		p.write(16)
		pass(0)
		p.checkArchived()
		if p.pointer().Start != 33 || p.catalog().StableOffset != 32 {
			t.Errorf("the catalog is %+v", p.catalog())
		}
	})
}

func TestPointerKeepsItsEpochIfLogStartPassesTheUpload(t *testing.T) {
	for _, step := range []objstore.Op{objstore.OpGet, objstore.OpPut} {
		withFixture(t, func(t *testing.T, r *fixture) {
			r.create(1, backedUp)
			p := r.part(0)
			defer r.PauseBackupUploads()()
			for range 2 {
				r.elect()
				p.write(1)
				r.must(p.uploadForBackup(1))
			}
			r.elect()
			p.write(2)
			r.store.SetFaultFunc(func(q objstoretest.Request) objstoretest.Fault {
				if q.Op == step {
					_, err := p.DeleteRecords(3)
					r.must(err)
				}
				return objstoretest.Fault{}
			})
			r.intercept(func(propose func() error) error {
				err := propose()
				pointer := p.pointer()
				if pointer.End == 2 && pointer.LastEpoch != p.epoch()-1 || pointer.End > 2 && pointer.LastEpoch >= 0 {
					t.Errorf("after a deletion during the %s, the pointer is %+v", step, pointer)
				}
				return err
			})
			r.must(p.uploadForBackup(2))
		})
	}
}

func TestTieredPartitionKeepsAPointerWhoseCatalogIsMissing(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered)
		p := r.part(0)
		p.write(16)
		pass(0)
		before := p.pointer()
		r.store.SetRawObject(archive.CatalogKey(p.id, before.Catalog), nil)
		p.write(16)
		pass(time.Minute)
		if p.pointer() != before || !strings.Contains(p.state().Error, ".catalog") || r.suspected.Load() == 0 {
			t.Errorf("the status is %+v", p.state())
		}
	})
}

func TestArchiveThatDivergedFromLogIsReplaced(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, backedUp)
		p := r.part(0)
		p.write(16)
		pass(0)
		r.alter("karst.backup=false") // so that the next leader does not check its log
		r.elect()
		r.must(p.log().TruncateTo(int32(p.epoch()), 10))
		p.written = p.written[:len(p.written)/16*10]
		p.write(10)
		r.alter(backedUp)
		pass(2 * time.Minute)
		p.checkArchived()
	})
}

func TestUploadsRespectRateLimit(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered)
		r.SetUploadRateLimit(dataObjectBytes / 10)
		p := r.part(0)
		p.write(16 * 10)
		pass(40 * time.Second)
		if r.store.RequestCount(objstore.OpPut) < 4 || r.store.RequestCount(objstore.OpPut) > 5 {
			t.Errorf("%d pieces in 45 s, at one in 10 s", r.store.RequestCount(objstore.OpPut))
		}
		r.SetUploadRateLimit(1 << 30)
		pass(0)
		p.checkArchived()
	})
}
