package protocol

import (
	"cmp"
	"reflect"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// layout lists the fields of a response struct that are error codes, or that contain some. It
// allows a response without errors to be scanned without allocating.
type layout struct {
	codes []codeField
	lists []listField
	names []nameField
}

type codeField struct{ code, message int } // message is -1 if there is none

type listField struct {
	index int
	of    *layout
}

type nameField struct {
	index int
	name  string
}

var layouts sync.Map // of *layout, by reflect.Type

func layoutOf(t reflect.Type) *layout {
	if l, ok := layouts.Load(t); ok {
		return l.(*layout)
	}
	l := &layout{}
	for i := range t.NumField() {
		switch f := t.Field(i); f.Name {
		case "ErrorCode", "AcknowledgeErrorCode":
			code := codeField{i, -1}
			if message, ok := t.FieldByName(strings.TrimSuffix(f.Name, "Code") + "Message"); ok {
				code.message = message.Index[0]
			}
			l.codes = append(l.codes, code)
		case "Topic", "TopicID", "Partition", "Group", "GroupID", "TransactionalID", "ResourceName", "Key", "User":
			l.names = append(l.names, nameField{i, f.Name})
		default:
			if f.Type.Kind() != reflect.Slice || f.Type.Elem().Kind() != reflect.Struct || describesState(f.Type.Elem()) {
				continue
			}
			if of := layoutOf(f.Type.Elem()); len(of.codes)+len(of.lists) > 0 {
				l.lists = append(l.lists, listField{i, of})
			}
		}
	}
	layouts.Store(t, l)
	return l
}

// describesState reports whether a type's error code is part of a successful description, as for a
// partition without a leader, and not a failure of the request.
func describesState(t reflect.Type) bool {
	return t == reflect.TypeFor[kmsg.MetadataResponseTopicPartition]() ||
		t == reflect.TypeFor[kmsg.DescribeTopicPartitionsResponseTopicPartition]() ||
		t == reflect.TypeFor[kmsg.DescribeLogDirsResponseDir]()
}

// KarstResponse is a response of one of Karst's own APIs, which kmsg does not define, that can
// carry an error.
type KarstResponse interface {
	Failure() (code int16, reason string)
}

// EncodedResponse is a response whose entries are encoded already, and so cannot be searched.
type EncodedResponse interface {
	// Failed returns a response with the entries that have an error.
	Failed() kmsg.Response
}

func errorsIn(resp kmsg.Response) []ResponseError {
	if encoded, ok := resp.(EncodedResponse); ok {
		resp = encoded.Failed()
	}
	return resultsIn(resp, false)
}

// resultsIn returns the errors in a response. With all, it keeps repeated errors, and also returns
// the innermost entries that have succeeded.
func resultsIn(resp kmsg.Response, all bool) []ResponseError {
	if own, ok := resp.(KarstResponse); ok {
		if code, reason := own.Failure(); code != 0 {
			return []ResponseError{{Code: code, Reason: reason}}
		}
	}
	if resp.Key() >= firstKarstKey {
		return nil
	}
	v := reflect.Indirect(reflect.ValueOf(resp))
	return layoutOf(v.Type()).scan(v, nil, all)
}

func (l *layout) scan(v reflect.Value, found []ResponseError, all bool) []ResponseError {
	first := len(found)
	for _, f := range l.codes {
		if code := int16(v.Field(f.code).Int()); code != 0 || all && len(l.lists) == 0 {
			found = append(found, ResponseError{Code: code})
			if f.message >= 0 {
				found[len(found)-1].Reason = textOf(v.Field(f.message))
			}
		}
	}
	for _, f := range l.lists {
		list, own := v.Field(f.index), len(found)
		for i := range list.Len() {
			found = f.of.scan(list.Index(i), found, all)
			if !all {
				found = withoutRepeat(found, own)
			}
		}
	}
	for i := first; i < len(found); i++ {
		l.addNames(v, &found[i])
	}
	return found
}

// withoutRepeat drops the last error if it differs from the previous one only in its partition.
// Errors before the index from are not compared.
func withoutRepeat(found []ResponseError, from int) []ResponseError {
	last := len(found) - 1
	if last <= from {
		return found
	}
	r, before := found[last], found[last-1]
	r.Partition, r.Reason = before.Partition, before.Reason
	if r == before {
		return found[:last]
	}
	return found
}

// addNames fills in the empty resource names of r from v.
func (l *layout) addNames(v reflect.Value, r *ResponseError) {
	for _, f := range l.names {
		field, to := v.Field(f.index), &r.Name
		switch f.name {
		case "TopicID":
			copy(r.TopicID[:], field.Bytes())
			continue
		case "Partition":
			r.Partition = int32(field.Int())
			continue
		case "Topic":
			to = &r.Topic
		case "Group", "GroupID":
			to = &r.Group
		case "TransactionalID":
			to = &r.TxnID
		case "ResourceName":
			switch v.FieldByName("ResourceType").Interface() {
			case kmsg.ConfigResourceTypeTopic:
				to = &r.Topic
			case kmsg.ConfigResourceTypeGroupConfig:
				to = &r.Group
			}
		}
		*to = cmp.Or(*to, textOf(field))
	}
}

// textOf reads a string, or a pointer to one.
func textOf(v reflect.Value) string {
	if v = reflect.Indirect(v); v.Kind() != reflect.String {
		return ""
	}
	return v.String()
}

// addNamesOfRequest adds the request's group and transactional id to r, because most responses do
// not repeat them.
func addNamesOfRequest(request any, r *ResponseError) {
	switch req := request.(type) {
	case *kmsg.FindCoordinatorRequest:
		r.Name = cmp.Or(r.Name, req.CoordinatorKey)
		switch req.CoordinatorType {
		case 0:
			r.Group, r.Name = r.Name, ""
		case 1:
			r.TxnID, r.Name = r.Name, ""
		}
	case kmsg.Request:
		v := reflect.Indirect(reflect.ValueOf(req))
		layoutOf(v.Type()).addNames(v, r)
	}
}

func (r *ProduceResponse) responseErrors() (found []ResponseError) {
	for i := range r.Topics {
		t := &r.Topics[i]
		for j := range t.Partitions {
			if p := &t.Partitions[j]; p.ErrorCode != 0 {
				found = withoutRepeat(append(found, ResponseError{
					Code: p.ErrorCode, Reason: p.ErrorMessage, Topic: t.Name, TopicID: t.ID, Partition: p.Index,
					TxnID: r.TxnID,
				}), 0)
			}
		}
	}
	return found
}

func (r *FetchResponse) responseErrors() (found []ResponseError) {
	if r.ErrorCode != 0 {
		found = append(found, ResponseError{Code: r.ErrorCode})
	}
	for i := range r.Topics {
		t := &r.Topics[i]
		for j := range t.Partitions {
			if p := &t.Partitions[j]; p.ErrorCode != 0 {
				found = append(found, ResponseError{Code: p.ErrorCode, Topic: t.Name, TopicID: t.ID, Partition: p.Index})
				found = withoutRepeat(found, 0)
			}
		}
	}
	return found
}
