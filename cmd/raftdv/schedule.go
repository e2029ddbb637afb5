package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/schedule"
)

func newScheduleCmd() *cobra.Command {
	var cfg schedule.Config
	var rate string
	cmd := &cobra.Command{
		Use:   "schedule --members=N --rate=RATE --clock-error=DURATION",
		Short: "Compute the schedule of a time-triggered network (experimental)",
		Long: `Schedule computes an IEEE 802.1Qbv schedule that gives each member of a cluster on one
switch a slot for its raft traffic. It prints each member's ip and tc commands, the
settings of ptp4l, the capacity, the worst-case delivery time of a vote without and with
load, and whether an election then stays within three rounds. It also prints the largest
value that reaches all members within a third of etcd's request timeout. A larger put, or
concurrent puts that are larger together, can make requests time out and messages bypass
the order.

Schedule changes nothing and uses no network. It exits with code 1 if no schedule is fast
enough for the default timers of etcd-dv. See docs/operators/time-triggered.md for what
the switch and the clocks must do.`,
		Example: "  raftdv schedule --members=3 --rate=1Gbit --clock-error=5us --device=eth1",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			cfg.Rate, err = schedule.ParseRate(rate)
			if err != nil {
				return cli.Usage(fmt.Errorf("--rate: %w", err))
			}
			// The package would replace these values by its defaults.
			if cfg.VLAN == 0 || cfg.Priority == 0 || cfg.Device == "" {
				return cli.Usage(errors.New("--vlan and --priority must not be 0, and --device must not be empty: " +
					"omit a flag to use its default"))
			}

			s, err := schedule.New(cfg)
			if errors.Is(err, schedule.ErrTooSlow) {
				return err
			}
			if err != nil {
				return cli.Usage(err)
			}
			return s.Write(cmd.OutOrStdout())
		},
	}

	flags := cmd.Flags()
	flags.IntVar(&cfg.Members, "members", 0, "number of members, including learners")
	flags.StringVar(&rate, "rate", "", "`rate` of every link, such as 100Mbit or 10Gbit")
	flags.DurationVar(&cfg.ClockError, "clock-error", 0, "largest error of any clock, such as 5us")
	flags.StringVar(&cfg.Device, "device", schedule.DefaultDevice, "network device with at least two transmit queues")
	flags.IntVar(&cfg.VLAN, "vlan", schedule.DefaultVLAN, "ID of the VLAN for the peer URLs")
	flags.IntVar(&cfg.Priority, "priority", schedule.DefaultPriority, "value of --dv-priority, and PCP in the VLAN tag")
	flags.BoolVar(&cfg.Offload, "offload", false, "print commands that make the network card enforce the gates")
	for _, name := range []string{"members", "rate", "clock-error"} {
		cobra.CheckErr(cmd.MarkFlagRequired(name))
	}
	return cmd
}
