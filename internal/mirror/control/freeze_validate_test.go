package control_test

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var withFreeze = kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover, Freeze: true}

// protect adds the topic u, whose settings never change. The source responds to each change with
// *code.
func (r *fixture) protect(code *int16) {
	var u *mirrortest.Topic
	r.source.WithState(func(st *mirrortest.State) { u = st.AddTopic("u", 1) })
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.IncrementalAlterConfigsResponse) {
		clear(u.Settings)
		for i := range resp.Resources {
			if resp.Resources[i].ResourceName == "u" {
				resp.Resources[i].ErrorCode = *code
			}
		}
	})
}

func TestPreviewDryRunAndCutoverAllValidateFreeze(t *testing.T) {
	t.Parallel()
	for want, prepare := range map[string]func(*fixture){
		"does not allow clients to alter settings; stop the producers": func(r *fixture) {
			r.source.WithState(func(st *mirrortest.State) {
				delete(st.Versions, kmsg.IncrementalAlterConfigs)
				delete(st.Versions, kmsg.AlterConfigs)
			})
		},
		"POLICY_VIOLATION": func(r *fixture) { r.protect(&kerr.PolicyViolation.Code) },
		"regardless of permissions; first run `kctl mirror cutover m --freeze --topics t`": func(r *fixture) {
			r.protect(&kerr.TopicAuthorizationFailed.Code)
		},
	} {
		t.Run(want, func(t *testing.T) {
			r, q := newFixture(t), withFreeze
			prepare(r)
			r.wantNotes(r.preview(nil).Skipped, want)
			r.mirror()
			for _, q.DryRun = range []bool{true, false} {
				_, err := r.try(q)
				r.wantRejection(err, want)
			}
			for _, req := range mirrortest.ServedRequests[*kmsg.IncrementalAlterConfigsRequest](r.source) {
				if !req.ValidateOnly {
					t.Errorf("the trial has changed %+v", req.Resources)
				}
			}
		})
	}
}

func TestFreezeFailureOfOneTopicAbortsCutoverAndUnfreezes(t *testing.T) {
	t.Parallel()
	for want, later := range map[string]int16{"does not apply it": 0, "INVALID_CONFIG": kerr.InvalidConfig.Code} {
		t.Run(want, func(t *testing.T) {
			r, code, q := newFixture(t), int16(0), withFreeze
			r.protect(&code)
			r.mirror().stop()
			r.change(q)
			r.source.WithState(func(*mirrortest.State) { code = later })
			r.start()
			r.awaitState(kctlmsg.MirrorStateMirroring)
			r.wantNotes(r.status().Waiting, want, "--freeze --topics t`")
			r.awaitSourceSettings(nil)
			if topics := r.TopicSelection().Topics; topics[0].Frozen || topics[1].Frozen {
				t.Errorf("the metadata has %+v and %+v", topics[0], topics[1])
			}

			q.Topics = []string{"t"}
			r.change(q)
			testkit.Eventually(t, "t to stop", func() bool { return r.status().Topics[0].State == kctlmsg.MirrorStateStopped })
			r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover})
			r.awaitState(kctlmsg.MirrorStateStopped)
			if topics := r.status().Topics; !topics[0].Frozen || topics[1].Frozen {
				t.Errorf("after the advice, the status has %+v", topics)
			}
		})
	}
}

func TestStatusReportsCurrentFreezeStateOfSource(t *testing.T) {
	r := newFixture(t).mirror()
	r.change(withFreeze)
	r.awaitState(kctlmsg.MirrorStateStopped)
	r.stop()
	await := func(what string, frozen, unknown bool) {
		testkit.Eventually(t, what, func() bool {
			got := r.service.Status(t.Context(), kctlmsg.DescribeMirrorsRequest{Partitions: true}).Mirrors[0].Topics[0]
			return got.Frozen == frozen && got.FreezeUnknown == unknown
		})
	}
	await("the freeze", true, false)
	r.source.SetDown(true)
	await("an unknown freeze", true, true)
	r.source.SetDown(false)
	r.source.WithState(func(st *mirrortest.State) { delete(st.Topics["t"].Settings, mirror.MaxMessageBytes) })
	await("no freeze", false, false)
	testkit.Eventually(t, "a repeated cut-over to notice", func() bool {
		_, err := r.try(withFreeze)
		return err != nil && !r.status().Topics[0].Frozen
	})
}

func TestEndedMirrorRejectsFreezeAndWarnsOfFilterChange(t *testing.T) {
	r, q := newFixture(t).mirror(), withFreeze
	r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover})
	r.awaitState(kctlmsg.MirrorStateStopped)
	for _, q.DryRun = range []bool{true, false} {
		_, err := r.try(q)
		r.wantRejection(err, "t is not frozen")
	}
	q = kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionAlter, Settings: map[string]string{mirror.GroupsInclude: "g"}}
	r.wantNotes(r.change(q).Notes, "the new filters have no effect")
}

func TestSizeLimitOverwrittenByEarlierFreezeIsReportedUntilRestored(t *testing.T) {
	r := newFixture(t)
	setLimit := func(value string) {
		r.source.WithState(func(st *mirrortest.State) { st.Topics["t"].Settings[mirror.MaxMessageBytes] = value })
	}
	await := func(what string, want bool) {
		testkit.Eventually(t, what, func() bool {
			list, err := r.service.FindMissingResources(t.Context(), "m", nil)
			isLimit := func(m kctlmsg.UnmirroredItem) bool { return m.Kind == kctlmsg.UnmirroredSettings }
			return err == nil && slices.ContainsFunc(list, isLimit) == want
		})
	}
	setLimit(mirror.FrozenMaxMessageBytes)
	r.mirror()
	await("the entry", true)
	setLimit("5000000")
	await("its end", false)
	r.change(withFreeze)
	r.awaitState(kctlmsg.MirrorStateStopped)
	await("no entry for the mirror's own freeze", false)
	r.wantNotes(r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionDelete}).Notes, "max.message.bytes=5000000")
}
