package wire

import (
	"crypto/ecdh"
	"crypto/rand"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
)

// testQuery returns a query and the key that opens its response.
func testQuery(t testing.TB, q Question) (Query, *ecdh.PrivateKey) {
	t.Helper()
	key, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	return Query{ID: "Q1", Agent: AgentID(pubOf(testKey(1))), Question: q, AnswerKey: key.PublicKey().Bytes()}, key
}

func TestAnswerRoundTrip(t *testing.T) {
	q, key := testQuery(t, Question{Subject: SubjectFile, Name: "/etc/motd", Limit: 16})
	for _, want := range []Answer{
		{Part: []byte("top secret"), Size: 10, End: true, Tag: "1-2"}, {End: true},
		{Code: RefusedNotFound, Text: "no such file"},
	} {
		s, err := SealAnswer(q, want)
		if err != nil {
			t.Fatal(err)
		}

		if strings.Contains(string(s.Body), "secret") || s.Query != q.ID {
			t.Errorf("the response is in the clear, or for another query: %+v", s)
		}

		if got, err := OpenAnswer(q, s, key); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, %v; want %+v", got, err, want)
		}

		other := q
		other.ID = "Q2"
		if _, err := OpenAnswer(other, s, key); !errors.Is(err, ErrMalformed) {
			t.Errorf("the response to another query was accepted: %v", err)
		}
	}
}

func TestOpenAnswerRefuses(t *testing.T) {
	file := Question{Subject: SubjectFile, Limit: 4}
	sensor := Question{Subject: SubjectSensor}
	for name, c := range map[string]struct {
		q Question
		a Answer
	}{
		"part longer than the limit": {file, Answer{Part: []byte("12345"), End: true}},
		"empty part before the end":  {file, Answer{}},
		"no value":                   {sensor, Answer{}},
		"value too large":            {sensor, Answer{Value: json.RawMessage(`"` + strings.Repeat("x", MaxValue) + `"`)}},
		"error with content":         {file, Answer{Code: RefusedForbidden, Part: []byte("1"), End: true}},
		"text too long":              {file, Answer{Code: RefusedFailed, Text: strings.Repeat("x", maxAnswerText+1)}},
	} {
		q, key := testQuery(t, c.q)
		s, err := SealAnswer(q, c.a)
		if err != nil {
			t.Fatal(err)
		}

		if _, err := OpenAnswer(q, s, key); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}

	q, _ := testQuery(t, file)
	q.AnswerKey = []byte("no key")
	if _, err := SealAnswer(q, Answer{End: true}); err == nil {
		t.Error("an invalid key was accepted")
	}
}

func FuzzOpenAnswer(f *testing.F) {
	q, key := testQuery(f, Question{Subject: SubjectFile, Limit: 16})
	s, err := SealAnswer(q, Answer{Part: []byte("x"), End: true})
	if err != nil {
		f.Fatal(err)
	}

	f.Add(s.Body)
	f.Fuzz(func(t *testing.T, data []byte) {
		s := SealedAnswer{Body: data}
		if a, err := OpenAnswer(q, s, key); err == nil && len(a.Part) > q.Question.Limit {
			t.Errorf("part of %d bytes, the limit is %d", len(a.Part), q.Question.Limit)
		}
	})
}

// FuzzAnswerBody decrypts arbitrary responses of an agent.
func FuzzAnswerBody(f *testing.F) {
	f.Add([]byte(`{"part":"eA==","end":true}`))
	f.Add([]byte(`{"code":"busy","text":"x"}`))
	q, key := testQuery(f, Question{Subject: SubjectFile, Limit: 16})
	f.Fuzz(func(t *testing.T, body []byte) {
		s, err := sealText(q, body)
		if err != nil {
			t.Fatal(err)
		}

		if a, err := OpenAnswer(q, s, key); err == nil && (len(a.Part) > 16 || (a.Code != "" && a.Part != nil)) {
			t.Errorf("%+v", a)
		}
	})
}
