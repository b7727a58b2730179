package protocol

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func checkTruncated(t *testing.T, got, sent string) {
	t.Helper()
	kept, marked := strings.CutSuffix(got, truncationSuffix)
	if !marked || len(got) > maxStringBytes || len(kept) < 32_000 || !strings.HasPrefix(sent, kept) || !utf8.ValidString(got) {
		t.Errorf("got %d bytes that end in %q", len(got), got[max(0, len(got)-30):])
	}
}

func TestReplyTruncatesOnlyStringsThatAreTooLong(t *testing.T) {
	tooLong, longest := "x"+strings.Repeat("é", maxStringBytes/2+1), strings.Repeat("x", maxStringBytes)
	for _, version := range []int16{1, 7} { // classic and flexible
		shared := []kmsg.CreateTopicsResponseTopic{
			{Topic: tooLong, ErrorCode: 17, ErrorMessage: new(tooLong)},
			{Topic: "t", ErrorCode: 40, ErrorMessage: &longest},
		}
		_, addr := serve(t, ServerOptions{APIs: []API{NewAPI(0, 7, func(c *Call, _ *kmsg.CreateTopicsRequest) {
			c.Reply(&kmsg.CreateTopicsResponse{Topics: shared})
		})}})
		p := dial(t, addr)
		p.send(request(1, &kmsg.CreateTopicsRequest{Version: version}))
		_, body := p.readResponse()
		got := kmsg.CreateTopicsResponse{Version: version}
		if got.IsFlexible() {
			body = body[1:] // the header's tagged fields
		}
		if err := got.ReadFrom(body); err != nil || len(got.Topics) != 2 {
			t.Fatalf("version %d: %d topics, %v", version, len(got.Topics), err)
		}
		checkTruncated(t, got.Topics[0].Topic, tooLong)
		checkTruncated(t, *got.Topics[0].ErrorMessage, tooLong)
		if got.Topics[0].ErrorCode != 17 || got.Topics[1].ErrorCode != 40 || *got.Topics[1].ErrorMessage != longest {
			t.Errorf("version %d: other fields have changed", version)
		}
		if shared[0].Topic != tooLong || *shared[0].ErrorMessage != tooLong {
			t.Errorf("version %d: the handler's data was modified", version)
		}
	}
}

func TestProduceResponseTruncatesALongErrorMessage(t *testing.T) {
	message := strings.Repeat("x", 2*maxStringBytes)
	for _, version := range []int16{8, 9} { // classic and flexible
		sent := ProduceResponse{Topics: []ProduceTopicResult{{
			Name: "t", Partitions: []ProducePartitionResult{{ErrorCode: 87, ErrorMessage: message}},
		}}}
		got := kmsg.ProduceResponse{Version: version}
		if err := got.ReadFrom(AppendProduceResponse(nil, version, &sent)); err != nil {
			t.Fatalf("version %d: %v", version, err)
		}
		checkTruncated(t, *got.Topics[0].Partitions[0].ErrorMessage, message)
	}
}
