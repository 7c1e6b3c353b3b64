package session

import (
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/pkg/sftp"
)

// SFTPArgument follows Command in the arguments of the process that calls ServeSFTP.
const SFTPArgument = "sftp"

// The SFTP server is the agent's own binary, started by the account's shell with these descriptors.
const (
	sftpCommand = "exec " + inheritedBinary + " " + Command + " " + SFTPArgument
	sftpInput   = 4
	sftpOutput  = 5
)

// ServeSFTP serves SFTP on the descriptors that the process has inherited.
func ServeSFTP() error {
	server, err := sftp.NewServer(struct {
		io.Reader
		io.WriteCloser
	}{os.NewFile(sftpInput, "input"), os.NewFile(sftpOutput, "output")})
	if err != nil {
		return err
	}

	return server.Serve()
}

// maxSFTPPacket is the largest packet that the server takes, in bytes.
const maxSFTPPacket = 256 << 10

// copySFTP forwards SFTP packets from the client to the server until an error occurs. It records each request that
// reads or changes a path before forwarding it. This happens outside the SFTP server, because the session's account
// controls that process and could suppress the records.
func copySFTP(to io.Writer, from io.Reader, record func(format string, args ...any) error) error {
	// Each packet starts with its length in 4 bytes.
	packet := make([]byte, 4)
	for {
		if _, err := io.ReadFull(from, packet[:4]); err != nil {
			return err
		}

		size := int(binary.BigEndian.Uint32(packet))
		if size < 0 || size > maxSFTPPacket {
			return errors.New("a packet of SFTP is too large")
		}

		packet = slices.Grow(packet[:4], size)[:4+size]
		if _, err := io.ReadFull(from, packet[4:]); err != nil {
			return err
		}

		if event := sftpEvent(packet[4:]); event != "" {
			if err := record("sftp: %s", event); err != nil {
				return err
			}
		}

		if _, err := to.Write(packet); err != nil {
			return err
		}
	}
}

// sftpEvent describes an SFTP request that reads or changes a path, and returns "" for other packets. A packet starts
// with its type (SSH_FXP_OPEN is 3, for example) and a 4-byte id, followed by its arguments.
func sftpEvent(packet []byte) string {
	if len(packet) < 5 {
		return ""
	}

	first, rest := cutString(packet[5:])
	second, last := cutString(rest)
	switch packet[0] {
	case 3: // SSH_FXP_OPEN, whose flags follow the path
		const readOnly = 1
		if len(rest) >= 4 && binary.BigEndian.Uint32(rest) == readOnly {
			return "read " + first
		}

		return "write " + first
	case 9: // SSH_FXP_SETSTAT
		return "change attributes of " + first
	case 11: // SSH_FXP_OPENDIR
		return "list " + first
	case 13, 15: // SSH_FXP_REMOVE, SSH_FXP_RMDIR
		return "delete " + first
	case 14: // SSH_FXP_MKDIR
		return "create directory " + first
	case 18: // SSH_FXP_RENAME
		return "rename " + first + " to " + second
	case 20: // SSH_FXP_SYMLINK, where OpenSSH sends the target first
		return "link " + second + " to " + first
	case 200: // an extension, such as posix-rename@openssh.com
		third, _ := cutString(last)
		return strings.TrimSpace(strings.TrimSuffix(first, "@openssh.com") + " " + second + " " + third)
	}

	return ""
}

// cutString returns the string at the start of data, and what follows it; "" if there is none.
func cutString(data []byte) (string, []byte) {
	if len(data) < 4 || int64(binary.BigEndian.Uint32(data)) > int64(len(data)-4) {
		return "", nil
	}

	end := 4 + binary.BigEndian.Uint32(data)
	return string(data[4:end]), data[end:]
}
