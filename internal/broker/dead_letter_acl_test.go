package broker_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/karsttest"
)

func TestConfiguringDeadLetterTopicRequiresWrite(t *testing.T) {
	t.Parallel()
	const copying = "errors.deadletterqueue.copy.record.enable"
	s := startSecured(t, karsttest.Setting("errors.deadletterqueue.auto.create.topics.enable", "true"))
	s.ensureTopic("dlq.jobs")
	set := func(w *wire, name, value string) int16 {
		r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: 32, ResourceName: "g"}
		r.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}}
		req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{r}}
		return ask[*kmsg.IncrementalAlterConfigsResponse](w, 1, req).Resources[0].ErrorCode
	}
	replace := func(dry bool) int16 {
		r := kmsg.AlterConfigsRequestResource{ResourceType: 32, ResourceName: "g"}
		r.Configs = []kmsg.AlterConfigsRequestResourceConfig{{Name: config.DeadLetterTopicKey, Value: new("dlq.jobs")}}
		req := &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{r}, ValidateOnly: dry}
		return ask[*kmsg.AlterConfigsResponse](s.alice, 2, req).Resources[0].ErrorCode
	}
	own, write := allow(acl.AlterConfigs, acl.Group, "g"), allow(acl.Write, acl.Topic, "*")
	rejected := kerr.TopicAuthorizationFailed.Code
	s.grantOnly(own, write, deny(acl.Write, acl.Topic, "dlq.jobs"))
	s.expect("naming", set(s.alice, config.DeadLetterTopicKey, " dlq.jobs "), rejected)
	s.expect("replacing", replace(false), rejected)
	s.expect("a dry run", replace(true), rejected)
	s.expect("without Create", set(s.alice, config.DeadLetterTopicKey, "dlq.new"), rejected)
	s.expect("the administrator", set(s.admin, config.DeadLetterTopicKey, "dlq.jobs"), 0)
	s.expect("writing back what is stored", replace(false), 0)
	s.expect("copying", set(s.alice, copying, "TRUE"), rejected)
	s.expect("the administrator's copying", set(s.admin, copying, "true"), 0)
	s.expect("another setting", set(s.alice, "share.delivery.count.limit", "3"), 0)
	s.expect("no more copying", set(s.alice, copying, "false"), 0)
	s.expect("no more letters", set(s.alice, config.DeadLetterTopicKey, ""), 0)
	s.grantOnly(own, write, allow(acl.Create, acl.Topic, "dlq.new"))
	s.expect("with Write", set(s.alice, config.DeadLetterTopicKey, "dlq.jobs"), 0)
	s.expect("with Create", set(s.alice, config.DeadLetterTopicKey, "dlq.new"), 0)
}
