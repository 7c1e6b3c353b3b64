package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

// hostType is the resource type whose sensors are values of the machine itself.
const hostType = "hosts"

var (
	errUnknownType   = errors.New("this agent has no collection")
	errUnknownSensor = errors.New("no such sensor")
)

// sensors returns the sensors of the machine by name. Sizes are in bytes, times in seconds.
func sensors() map[string]func(ctx context.Context) (any, error) {
	return map[string]func(ctx context.Context) (any, error){
		"hostname":     func(context.Context) (any, error) { return os.Hostname() },
		"uptime":       func(context.Context) (any, error) { return firstNumber("/proc/uptime") },
		"load":         func(context.Context) (any, error) { return firstNumber("/proc/loadavg") },
		"memtotal":     func(context.Context) (any, error) { return memory("MemTotal") },
		"memavailable": func(context.Context) (any, error) { return memory("MemAvailable") },
		"ip":           func(context.Context) (any, error) { return addresses(net.Interfaces), nil },
		"macaddress":   func(context.Context) (any, error) { return hardwareAddresses(net.Interfaces) },
		"platform": func(context.Context) (any, error) {
			f := Facts("")
			return []string{f["os"], f["osVersion"]}, nil
		},
		"cpu": cpuLoad,
	}
}

// hostSensor reads a sensor of the machine.
func (a *Agent) hostSensor(ctx context.Context, name string) (any, error) {
	if v, ok := a.fixedSensors[name]; ok {
		return v, nil
	}

	all := sensors()
	if read, ok := all[name]; ok {
		return read(ctx)
	}

	names := slices.AppendSeq(slices.Collect(maps.Keys(all)), maps.Keys(a.fixedSensors))
	slices.Sort(names)
	return nil, fmt.Errorf("%w %q; the sensors of %s are: %s",
		errUnknownSensor, name, hostType, strings.Join(slices.Compact(names), ", "))
}

// firstNumber returns the first number in a file of /proc.
func firstNumber(path string) (float64, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}

	first, _, _ := strings.Cut(string(data), " ")
	return strconv.ParseFloat(first, 64)
}

// memory returns a value of /proc/meminfo in bytes.
func memory(name string) (uint64, error) {
	data, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, err
	}

	for line := range strings.Lines(string(data)) {
		key, value, _ := strings.Cut(line, ":")
		if key != name {
			continue
		}

		kib, err := strconv.ParseUint(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(value), "kB")), 10, 64)
		return kib * 1024, err
	}

	return 0, fmt.Errorf("/proc/meminfo has no %s", name)
}

// hardwareAddresses returns the hardware addresses of the network interfaces.
func hardwareAddresses(interfaces func() ([]net.Interface, error)) (map[string]string, error) {
	list, err := interfaces()
	if err != nil {
		return nil, err
	}

	out := map[string]string{}
	for _, i := range list {
		if len(i.HardwareAddr) > 0 {
			out[i.Name] = i.HardwareAddr.String()
		}
	}

	return out, nil
}

// cpuSampleTime is how long the load of the processors is measured.
const cpuSampleTime = 250 * time.Millisecond

// cpuLoad returns the load of all processors in percent.
func cpuLoad(ctx context.Context) (any, error) {
	busy, all, err := cpuTicks()
	if err != nil {
		return nil, err
	}

	if !sleep.For(ctx, cpuSampleTime) {
		return nil, ctx.Err()
	}

	busyLater, allLater, err := cpuTicks()
	if err != nil || allLater <= all {
		return 0.0, err
	}

	return 100 * float64(busyLater-busy) / float64(allLater-all), nil
}

// cpuTicks returns the busy time and the total time of all processors, in clock ticks, from /proc/stat.
func cpuTicks() (busy, all int64, err error) {
	data, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0, err
	}

	line, _, _ := bytes.Cut(data, []byte("\n"))
	for i, field := range strings.Fields(string(line)) {
		if i == 0 || i > 8 { // guests are counted as users already
			continue
		}

		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return 0, 0, fmt.Errorf("read /proc/stat: %w", err)
		}

		all += n
		if i != 4 && i != 5 { // idle, and waiting for disks
			busy += n
		}
	}

	return busy, all, nil
}
