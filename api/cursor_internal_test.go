package api

import "testing"

// Parsing and formatting a cursor returns the same text, except for leading zeros.
func FuzzCursor(f *testing.F) {
	for _, seed := range []string{"1-2", "1-2-3", "now", "", "1-2-4294967295", "-1-2", "1--2", "01-2"} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		c, err := parseEventCursor(text)
		if err != nil {
			return
		}

		again, err := parseEventCursor(c.String())
		if err != nil || again != c || c.epoch == 0 {
			t.Errorf("%q is %+v, written %q, read %+v, %v", text, c, c.String(), again, err)
		}
	})
}

// Only exact cursors of the same list are accepted.
func FuzzListCursor(f *testing.F) {
	f.Add("", uint64(0), "")
	f.Add("AAAAAAAAAAAAAAAAAAAAAAA", uint64(3), "Web 1\x00UUID\x00")
	f.Fuzz(func(t *testing.T, text string, epoch uint64, after string) {
		c := &call{request: request{segments: []string{"organizations"}}}
		if at, last, ok := parseListCursor(c, text); ok && encodeListCursor(c, at, last) != text {
			t.Errorf("%q is read as %d, %q, which is written %q", text, at, last, encodeListCursor(c, at, last))
		}

		text = encodeListCursor(c, epoch, after)
		if at, last, ok := parseListCursor(c, text); !ok || at != epoch || last != after {
			t.Errorf("%d, %q came back as %d, %q, %t", epoch, after, at, last, ok)
		}

		other := &call{request: request{segments: []string{"users"}}}
		if _, _, ok := parseListCursor(other, text); ok {
			t.Errorf("%q is accepted for another list", text)
		}

		for i := range text { // change one letter
			changed := []byte(text)
			changed[i] ^= 1
			if _, _, ok := parseListCursor(c, string(changed)); ok {
				t.Fatalf("%q is accepted in place of %q", changed, text)
			}
		}
	})
}
