package sandbox

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
)

// zooKeeper is the single ZooKeeper node of a Kafka 2.8 cluster. It runs until the cluster is closed.
type zooKeeper struct {
	port port
	run  *Process
}

func startZooKeeper(ctx context.Context, program *kafkaProgram, dir string) (*zooKeeper, error) {
	p, err := reservePort()
	if err != nil {
		return nil, err
	}
	z := &zooKeeper{port: p}
	if err := z.start(ctx, program, dir); err != nil {
		z.close()
		return nil, err
	}
	return z, nil
}

func (z *zooKeeper) start(ctx context.Context, program *kafkaProgram, dir string) error {
	config := filepath.Join(dir, "zookeeper.properties")
	text := fmt.Sprintf("dataDir=%s\nclientPort=%d\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n",
		filepath.Join(dir, "zookeeper"), z.port.number)
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		return err
	}
	flags := []string{"-Xmx128m", quickJVM, "-Dzookeeper.jmx.log4j.disable=true"}
	cmd, err := program.command(flags, "org.apache.zookeeper.server.ZooKeeperServerMain", config)
	if err != nil {
		return err
	}
	if z.run, err = StartProcess("ZooKeeper", cmd, filepath.Join(dir, "zookeeper.log")); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return z.run.Await(ctx, func(context.Context) error {
		conn, err := net.Dial("tcp", z.port.addr())
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func (z *zooKeeper) close() {
	if z.run != nil {
		z.run.Kill()
	}
	z.port.release()
}
