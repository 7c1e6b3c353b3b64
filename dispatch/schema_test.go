package dispatch_test

import (
	"reflect"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
)

// fill sets every field below v to a value that is not omitted from its JSON.
func fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString("1")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int:
		v.SetInt(1)
	case reflect.Uint8: // raw JSON
		v.SetUint('1')
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Struct:
		for _, field := range v.Fields() {
			fill(field)
		}
	default:
		panic("teach fill about " + v.Type().String())
	}
}

func TestAgentsKnowEveryFieldOfAPlannedTask(t *testing.T) {
	t.Parallel()
	var task model.Task
	fill(reflect.ValueOf(&task).Elem())
	if unknown, err := wire.DecodeKnown(model.ToJSON(task.Planned()), new(wire.Step)); unknown != "" || err != nil {
		t.Errorf("agents would refuse %s: %v", unknown, err)
	}
}
