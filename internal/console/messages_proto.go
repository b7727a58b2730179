package console

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/console/recordview"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

const (
	// suggestionTime limits how long an unavailable registry delays a page that does not need it.
	suggestionTime = time.Second
	maxSuggestions = 1000
)

// protoPart holds the parameter and flag names with which the user selects plain Protobuf (without
// a schema id) for values or for keys.
type protoPart struct {
	label                    string
	subject, message         string // query parameters
	subjectFlag, messageFlag string // of kctl
}

var (
	protoValues = protoPart{"Protobuf", recordview.ParamProtoSubject, recordview.ParamProtoMessage, "--proto-subject", "--message"}
	protoKeys   = protoPart{
		"Key Protobuf", recordview.ParamKeyProtoSubject, recordview.ParamKeyProtoMessage, "--key-proto-subject", "--key-message",
	}
	protoParts = []protoPart{protoValues, protoKeys}
)

// choose looks up a Protobuf message in a subject, or returns nil if subject is empty. It returns
// the names of the subject's messages even if the chosen message is missing or wrong.
func (p protoPart) choose(v *request, subject, message string) (_ *recordops.RawProtobufCodec, messages []string, _ error) {
	if subject == "" {
		return nil, nil, nil
	}
	chosen, err := recordops.LatestProtobufSchema(v.ctx, schemaops.New(v.ops()), subject)
	if err != nil {
		return nil, nil, toHTTPError(operr.Wrap(p.label+" subject", err))
	}
	unframed, err := chosen.CodecForMessage(message)
	if err != nil {
		err = invalid("%s message: %v", p.label, err)
	}
	return unframed, chosen.MessageNames(), err
}

// protoParams returns the query parameters that choose plain Protobuf.
func protoParams(v *request) url.Values {
	params := url.Values{}
	for _, p := range protoParts {
		for _, name := range []string{p.subject, p.message} {
			if text := strings.TrimSpace(v.param(name)); text != "" {
				params.Set(name, text)
			}
		}
	}
	return params
}

// chooseProtobuf applies the subjects and messages that the query parameters choose for keys and
// values without a schema id.
func (b *recordBrowser) chooseProtobuf() error {
	b.style.Proto = protoParams(b.v)
	for i, to := range []**recordops.RawProtobufCodec{&b.codec.Unframed, &b.codec.UnframedKey} {
		p := protoParts[i]
		subject, message := b.style.Proto.Get(p.subject), b.style.Proto.Get(p.message)
		if subject == "" && message != "" {
			return invalid("To use the %[1]s message field, also enter a %[1]s subject.", p.label)
		}
		unframed, messages, err := p.choose(b.v, subject, message)
		*to, b.protoMessages = unframed, append(b.protoMessages, messages...)
		if err != nil {
			return err
		}
	}
	return nil
}

// suggestSubjects returns the subjects that the user may choose, if any of the listed values could
// be Protobuf without a schema id.
func (b recordBrowser) suggestSubjects(lines []recordview.Record) []string {
	if len(b.style.Proto) == 0 && !slices.ContainsFunc(lines, recordview.Record.HasBinaryValue) {
		return nil
	}
	ctx, cancel := context.WithTimeout(b.v.ctx, suggestionTime)
	defer cancel()
	// After a failure, the user can still type a subject.
	subjects, _ := schemaops.New(b.v.ops()).Subjects(ctx, state.Filter{Prefix: state.AllContexts})
	return subjects[:min(len(subjects), maxSuggestions)]
}
