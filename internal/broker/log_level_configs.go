package broker

import (
	"log/slog"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/internal/config"
)

// rootLogger is the only logger. Its level applies to the whole broker (KIP-412).
const rootLogger = "root"

// logLevels maps Kafka's names of log levels to Karst's levels. Karst has no level below debug or
// above error.
var logLevels = map[string]slog.Level{
	"TRACE": slog.LevelDebug, "DEBUG": slog.LevelDebug, "INFO": slog.LevelInfo, "WARN": slog.LevelWarn, "ERROR": slog.LevelError, "FATAL": slog.LevelError,
}

// describeLoggers lists this broker's loggers with their levels. The list is empty if the broker
// was not given a log level that can be changed.
func (a *adminAPI) describeLoggers(names []string) []configEntry {
	if a.level == nil || len(names) > 0 && !slices.Contains(names, rootLogger) {
		return nil
	}
	e := kmsg.NewDescribeConfigsResponseResourceConfig()
	level := a.level.Level().String()
	e.Name, e.Value, e.Source, e.ConfigType = rootLogger, &level, kmsg.ConfigSourceDynamicBrokerLoggerConfig, kmsg.ConfigTypeString
	return []configEntry{e}
}

// alterLoggers changes the level until this process ends. It returns *controller.RequestError for an unsupported operation,
// and *config.ValueError for a logger or a level that does not exist.
func (a *adminAPI) alterLoggers(c controller.ConfigChange, validateOnly bool) error {
	if err := a.checkIsThisBroker(c.Resource.Name); err != nil {
		return err
	}
	if c.Replace {
		return &controller.RequestError{Reason: "Log levels can only be changed individually, with IncrementalAlterConfigs."}
	}
	level := slog.Level(0)
	for _, op := range c.Ops {
		value := ""
		if op.Value != nil {
			value = *op.Value
		}
		to, known := logLevels[value]
		switch {
		case a.level == nil || op.Name != rootLogger:
			return &config.ValueError{Name: op.Name, Value: value, Reason: "No such logger; only the root logger exists"}
		case op.Op == controller.ConfigOpDelete:
			return &controller.RequestError{Reason: "The level of the root logger cannot be removed."}
		case op.Op != controller.ConfigOpSet:
			return &controller.RequestError{Reason: "APPEND and SUBTRACT are not allowed for log levels."}
		case !known:
			return &config.ValueError{Name: op.Name, Value: value, Reason: "Expected TRACE, DEBUG, INFO, WARN, ERROR or FATAL"}
		}
		level = to
	}
	if len(c.Ops) > 0 && !validateOnly {
		a.level.Set(level)
	}
	return nil
}
