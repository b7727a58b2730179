package protocol

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// populate gives every list two elements, and every pointer and string a value.
func populate(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for _, field := range v.Fields() {
			if field.CanSet() {
				populate(field)
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		populate(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		populate(v.Index(0))
		populate(v.Index(1))
	case reflect.String:
		v.SetString("name")
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(0x55)
	}
}

func TestRequestLayoutsMatchKmsg(t *testing.T) {
	for _, f := range APISpecs() {
		if f.Support == "refuse" || f.Key == keyProduce || f.Key == keyFetch {
			continue
		}
		shapes := requestLayoutsOf(f.Key, f.Max)
		if shapes == nil {
			t.Errorf("shapes.tsv lacks %s", f.Name)
		}
		empty, full := kmsg.RequestForKey(f.Key), kmsg.RequestForKey(f.Key)
		populate(reflect.ValueOf(full).Elem())
		for version, shape := range shapes {
			for _, req := range []kmsg.Request{empty, full} {
				req.SetVersion(int16(version))
				s := entryCounter{decoder{b: req.AppendTo(nil)}, req.IsFlexible()}
				s.walk(shape, 1)
				if s.err() != nil || len(s.b) > 0 {
					t.Errorf("%s v%d is no %s: %v, %d bytes left", f.Name, version, shape, s.err(), len(s.b))
				}
			}
		}
	}
}

func TestEntriesOfARequestAreBounded(t *testing.T) {
	producers := func(topic string, partitions int) kmsg.Request {
		return &kmsg.DescribeProducersRequest{
			Topics: []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: make([]int32, partitions)}},
		}
	}
	for _, c := range []struct {
		name string
		req  kmsg.Request
		want error
	}{
		{"many partitions", producers("orders", 200_000), nil},
		{"the longest topic name", producers(strings.Repeat("x", 249), 50_000), nil},
		{"a long name that each row repeats", producers(strings.Repeat("x", 20_000), 2_000), errManyEntries},
		{"empty names", &kmsg.DescribeGroupsRequest{Version: 5, Groups: make([]string, maxWeight+1)}, errManyEntries},
	} {
		shape := requestLayoutsOf(c.req.Key(), c.req.MaxVersion())[c.req.GetVersion()]
		if _, err := countWeightedEntries(shape, c.req.IsFlexible(), c.req.AppendTo(nil)); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
}

func TestRequestWithTooManyEntriesIsNotHandled(t *testing.T) {
	_, addr := serve(t, ServerOptions{APIs: []API{NewAPI(0, 5, func(c *Call, req *kmsg.DescribeGroupsRequest) {
		t.Errorf("%d groups reached the handler", len(req.Groups))
		c.CloseWithError(ErrMalformed)
	})}})
	p := dial(t, addr)
	p.send(request(1, &kmsg.DescribeGroupsRequest{Version: 5, Groups: make([]string, maxWeight+1)}))
	p.closed()
}
