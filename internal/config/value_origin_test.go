package config

import (
	"reflect"
	"testing"
)

func TestOriginSuffixDoesNotChangeAStoredValue(t *testing.T) {
	check := func(o Option, s StoredValue) {
		plain := Layers{Topic: map[string]string{o.Name: s.Value}}
		marked := Layers{Topic: map[string]string{o.Name: s.Text()}}
		want, _ := ParseTopic(plain)
		got, err := ParseTopic(marked)
		if err != nil || !reflect.DeepEqual(got, want) || ParseStoredValue(s.Text()) != s {
			t.Errorf("%s: %+v is read as %+v, and gives %+v: %v", o.Name, s, ParseStoredValue(s.Text()), got, err)
		}
		if typed, _ := o.StoredText(s.Text()); ParseStoredValue(typed).Origin != OriginUser {
			t.Errorf("%s: a user can store %q", o.Name, typed)
		}
		v, _ := marked.TopicValue(o.Name)
		if last := v.Synonyms[len(v.Synonyms)-1]; (last.Name == OriginSynonym) == s.Origin.ChosenByUser() {
			t.Errorf("%s: %+v has the synonyms %+v", o.Name, s, v.Synonyms)
		}
	}
	for _, o := range Options(ScopeTopic) {
		for _, as := range origins {
			check(o, StoredValue{Value: o.Default, Origin: as})
		}
	}
	retention, _ := Lookup(ScopeTopic, "retention.ms")
	for _, before := range []string{"0", "6", "9223372036854775807"} {
		check(retention, StoredValue{Value: exactZero, Origin: OriginRetentionRaisedByRestore, Before: before})
	}
}
