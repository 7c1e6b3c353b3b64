package main

import (
	"errors"
	"os"
	"testing"
	"time"
)

func TestOnlyAnExactRepairIsTimed(t *testing.T) {
	f, err := newFileSet(t.TempDir(), 4)
	if err != nil {
		t.Fatal(err)
	}

	exact := func() error { return os.WriteFile(f.path(0), []byte(content(0)), 0o644) }
	for name, repair := range map[string]func() error{
		"exact":   exact,
		"nothing": func() error { return nil },
		"too much": func() error {
			return errors.Join(exact(), os.Chtimes(f.path(0), time.Time{}, time.Unix(1, 0)),
				os.Chtimes(f.path(1), time.Time{}, time.Unix(1, 0)))
		},
	} {
		if err := f.write(); err != nil {
			t.Fatal(err)
		}

		if _, err := f.timeRepair(1, repair); (err == nil) != (name == "exact") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
