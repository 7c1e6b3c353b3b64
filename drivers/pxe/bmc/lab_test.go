//go:build lab

package bmc

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/pxe/bmc/bmctest"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

const python = "/usr/bin/python3"

func freePort(t *testing.T) string {
	ports, err := freeport.Take("127.0.0.1", 1)
	must(t, err)
	return strconv.Itoa(ports[0])
}

// start runs a program until the test ends.
func start(t *testing.T, program string, args ...string) {
	cmd := exec.CommandContext(t.Context(), program, args...)
	var log bytes.Buffer
	cmd.Stderr = &log
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait()
		if t.Failed() {
			t.Log(&log)
		}
	})
}

// startPyghmi returns the address of pyghmi's BMC, and the commands that it has received.
func startPyghmi(t *testing.T, guid string) (address string, commands func() string) {
	if exec.Command(python, "-c", "import pyghmi").Run() != nil {
		t.Skip("needs python3-pyghmi")
	}

	port := freePort(t)
	log := filepath.Join(t.TempDir(), "log")
	start(t, python, "testdata/bmc.py", port, log, guid)
	address = "127.0.0.1:" + port
	poll.Until(t, "the BMC responds", func() bool { return query(t, open(t, ipmiSettings(address))) == nil })
	return address, func() string {
		text, _ := os.ReadFile(log)
		return strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", ", ")
	}
}

func TestPowerAndBootDeviceByIPMI(t *testing.T) {
	t.Parallel()
	address, commands := startPyghmi(t, "")
	b := open(t, ipmiSettings(address))
	ctx := t.Context()
	must(t, b.SetBoot(ctx, Network, "bios"))
	must(t, b.SetBoot(ctx, Network, "uefi"))
	must(t, b.SetBoot(ctx, Disk, "uefi"))
	must(t, b.SetBoot(ctx, Disk, "auto"))
	for _, a := range []drivers.Action{
		drivers.Off, drivers.Reboot, drivers.Start, drivers.Reboot, drivers.Stop, drivers.Start, drivers.Off,
	} {
		must(t, b.Power(ctx, a))
		if on, err := b.IsOn(ctx); err != nil || on != (a == drivers.Start || a == drivers.Reboot) {
			t.Errorf("after %s: on is %t, %v", a, on, err)
		}
	}

	// The bytes are defined in IPMI 2.0, sections 28.3 and 28.13. This BMC refuses the power cycle (02), so a reset (03)
	// follows.
	const want = "boot 058004, boot 05a004, boot 05e008, boot 05c008, power 01, power 02, power 03, power 05, power 01, power 00"
	if got := commands(); got != want {
		t.Errorf("the BMC got %s, want %s", got, want)
	}

	wantFinding(t, query(t, open(t, ipmiSettings(address), KeyPassword, "old-s3cret")),
		KeyPassword, true, "refuses this password")
	wantFinding(t, query(t, open(t, ipmiSettings(address), KeyUser, "nobody")), KeyUser, false, "ignores the login")
}

func TestIPMIIdentifiesAMachineByItsAddressAndUUID(t *testing.T) {
	t.Parallel()
	for guid, want := range map[string][]string{
		"44454c4c420010358054b4c04f4b4e32": {"4c4c4544-0042-3510-8054-b4c04f4b4e32"},
		"00020003000400050006000700080009": nil, // a placeholder
		"":                                 nil, // the BMC lacks the command
	} {
		address, _ := startPyghmi(t, guid)
		b := open(t, ipmiSettings(address))
		var claimed []string
		b.claim = func(_ context.Context, ids []string) error {
			claimed = ids
			return nil
		}

		must(t, b.Check(t.Context()))
		if !slices.Equal(claimed, append([]string{address}, want...)) {
			t.Errorf("the BMC with the GUID %q is claimed as %v", guid, claimed)
		}
	}
}

// dropResponse relays the datagrams of one client, but for the n-th response. It sends a damaged copy before each
// encrypted one.
func dropResponse(t *testing.T, address string, n int) string {
	front, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	back, err := net.Dial("udp", address)
	must(t, err)
	t.Cleanup(func() {
		front.Close()
		back.Close()
	})

	go func() {
		for p := make([]byte, 1500); ; {
			size, from, err := front.ReadFrom(p)
			if err != nil {
				return
			}

			_, _ = back.Write(p[:size])
			_ = back.SetReadDeadline(time.Now().Add(resendAfter))
			if size, err = back.Read(p); err != nil {
				continue
			}

			if p[5]&0x80 != 0 {
				_, _ = front.WriteTo(datagram(0x80, "short"), from)
			}

			n--
			if n != 0 {
				_, _ = front.WriteTo(p[:size], from)
			}
		}
	}()

	return front.LocalAddr().String()
}

func TestIPMISurvivesLostAndDamagedResponses(t *testing.T) {
	t.Parallel()
	address, _ := startPyghmi(t, "")
	direct := open(t, ipmiSettings(address))
	for n := 1; n <= 7; n++ { // three of the login, then privilege, status, power and logout
		must(t, direct.Power(t.Context(), drivers.Off))
		if err := open(t, ipmiSettings(dropResponse(t, address, n))).Power(t.Context(), drivers.Start); err != nil {
			wantFinding(t, err, KeyAddress, false, "")
			must(t, direct.Power(t.Context(), drivers.Start))
		}

		if on, err := direct.IsOn(t.Context()); !on {
			t.Errorf("without response %d the machine is off: %v", n, err)
		}
	}
}

func TestPowerAndBootDeviceWithSushyTools(t *testing.T) {
	t.Parallel()
	program := testenv.OptIn(t, "MUSTER_SUSHY", "the path of sushy-emulator from OpenStack's sushy-tools")

	// For its certificate.
	donor := bmctest.NewFakeRedfish(t)
	dir := t.TempDir()
	port := freePort(t)
	key, err := x509.MarshalPKCS8PrivateKey(donor.TLS.Certificates[0].PrivateKey)
	must(t, err)
	hash, err := bcrypt.GenerateFromPassword([]byte(bmctest.Password), bcrypt.MinCost)
	must(t, err)
	for name, content := range map[string][]byte{
		"cert":   pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: donor.Certificate().Raw}),
		"key":    pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		"users":  fmt.Appendf(nil, "%s:%s\n", bmctest.User, hash),
		"config": fmt.Appendf(nil, "SUSHY_EMULATOR_AUTH_FILE = %q\nSUSHY_EMULATOR_STATE_DIR = %q\n", dir+"/users", dir),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}

	start(t, program, "--fake", "--config", dir+"/config", "-i", "127.0.0.1", "-p", port,
		"--ssl-certificate", dir+"/cert", "--ssl-key", dir+"/key")
	b := open(t, donor.Settings(), KeyAddress, "127.0.0.1:"+port)
	ctx := t.Context()
	poll.Until(t, "the emulator responds", func() bool { return query(t, b) == nil })
	wantFinding(t, query(t, open(t, donor.Settings(), KeyAddress, "127.0.0.1:"+port, KeyPassword, "old-s3cret")),
		KeyPassword, true, "")
	for device, want := range map[Device][2]string{Network: {"uefi", "Pxe UEFI"}, Disk: {"bios", "Hdd Legacy"}} {
		must(t, b.SetBoot(ctx, device, want[0]))
		must(t, b.protocol.with(ctx, func(s session) error {
			var doc struct {
				Boot struct{ BootSourceOverrideTarget, BootSourceOverrideMode string }
			}
			_, err := s.(*redfishSession).send(ctx, http.MethodGet, s.(*redfishSession).path, nil, &doc)
			if got := doc.Boot.BootSourceOverrideTarget + " " + doc.Boot.BootSourceOverrideMode; got != want[1] {
				t.Errorf("the system boots from %s, want %s", got, want[1])
			}

			return err
		}))
	}

	for _, a := range []drivers.Action{drivers.Start, drivers.Stop, drivers.Reboot, drivers.Reboot, drivers.Off} {
		must(t, b.Power(ctx, a))
		poll.Until(t, "the state follows "+string(a), func() bool {
			on, err := b.IsOn(ctx)
			return err == nil && on == (a == drivers.Start || a == drivers.Reboot)
		})
	}
}
