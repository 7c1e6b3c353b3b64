package model

import "fmt"

// SharedKey is a key that two applications declare, so that a general setting changes both.
type SharedKey struct {
	Key          string
	Applications [2]string
}

// String describes the key for a warning.
func (s SharedKey) String() string {
	return fmt.Sprintf("the applications %s and %s both declare %q, so a setting with this key changes both",
		s.Applications[0], s.Applications[1], s.Key)
}

// SharedKeys returns the keys that several of the applications declare. It omits the keys that library applications
// share with each other, because they do so on purpose.
func SharedKeys(apps []*Application) (shared []SharedKey) {
	first := map[string]*Application{}
	for _, app := range apps {
		for _, param := range app.Parameters {
			switch other := first[param.Key]; {
			case other == nil:
				first[param.Key] = app
			case other != app && (other.CopyOf == "" || app.CopyOf == ""):
				shared = append(shared, SharedKey{param.Key, [2]string{other.Name, app.Name}})
			}
		}
	}

	return shared
}
