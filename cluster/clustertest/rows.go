package clustertest

import (
	"fmt"

	"github.com/muster-hq/muster/fsm/state"
)

// Tables returns the tables of the types below, which every test cluster has.
func Tables() []state.TableDef {
	return []state.TableDef{
		state.Define[Counter](state.TableOptions[Counter]{OnDisk: true}),
		state.Define[Element](state.TableOptions[Element]{OnDisk: true}),
		state.Define[OperationResult](state.TableOptions[OperationResult]{OnDisk: true}),
		state.Define[LargeRow](state.TableOptions[LargeRow]{OnDisk: true}),
	}
}

// single is embedded by rows without ranges and parent.
type single struct{}

func (single) Ranges() []string { return nil }

func (single) Parent() (table, key string) { return "", "" }

// Counter is a named number.
type Counter struct {
	single
	Name  string `json:"name"`
	Count int    `json:"count"`
}

func (*Counter) Table() string { return "testcounter" }

func (c *Counter) Key() string { return c.Name }

// Element is an element of a list. Its key consists of list and place, so an append that was applied twice is
// visible.
type Element struct {
	single
	List  string `json:"list"`
	Place int    `json:"place"`
	Value int    `json:"value"`
}

func (*Element) Table() string { return "testelement" }

func (e *Element) Key() string { return fmt.Sprintf("%s/%06d", e.List, e.Place) }

// Ranges returns the range of the list.
func (e *Element) Ranges() []string { return []string{"list/" + e.List} }

// OperationResult is the result of an operation with a key, written in the same commit. A repetition of the
// operation returns it.
type OperationResult struct {
	single
	Name       string `json:"name"`
	Register   int    `json:"register"`
	List       string `json:"list"`
	Length     int    `json:"length"`
	LengthOnly bool   `json:"partly"`
}

func (*OperationResult) Table() string { return "testanswer" }

func (a *OperationResult) Key() string { return a.Name }

// LargeRow is a row of any size.
type LargeRow struct {
	single
	Name string `json:"name"`
	Text string `json:"text"`
}

func (*LargeRow) Table() string { return "testwide" }

func (w *LargeRow) Key() string { return w.Name }
