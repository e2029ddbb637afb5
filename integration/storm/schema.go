package storm

import (
	"encoding/json"
	"strings"
)

// SchemaFile is the path of the published schema, relative to the repository root.
const SchemaFile = "integration/storm/scenarios/storm.schema.json"

// Schema returns the JSON schema (draft 2020-12) that Parse validates specifications against.
func Schema() []byte {
	b, err := json.MarshalIndent(schema(), "", "  ")
	if err != nil {
		panic(err) // maps and strings always marshal
	}
	return append(b, '\n')
}

type object = map[string]any

func schema() object {
	matrix, exclude := object{}, object{}
	for i := range dimensions {
		d := &dimensions[i]
		one := d.schema()
		exclude[d.name] = oneOrMore(one)
		many := oneOrMore(one)
		many["description"] = d.about + ". Default " + d.defaultValue + "."
		matrix[d.name] = many
	}
	variable := oneOrMore(scalar("The value of a variable."))
	whole := func(about string, from, to int) object {
		return object{"type": "integer", "minimum": from, "maximum": to, "description": about}
	}
	properties := object{
		"name": object{
			"type":        "string",
			"pattern":     `^[a-z0-9][a-z0-9-]{0,63}$`,
			"description": "Name used in file names and titles: lowercase letters, digits and hyphens.",
		},
		"claim": object{
			"type":        "string",
			"minLength":   1,
			"description": "The claim that the experiment tests, in a sentence or two.",
		},
		"matrix": object{
			"type":                 "object",
			"properties":           matrix,
			"maxProperties":        maxDimensions,
			"additionalProperties": variable,
			"description": "One value or a list of values for each dimension and variable. " +
				"Every combination is a cell.",
		},
		"sites": object{
			"type":                 "object",
			"additionalProperties": object{"type": "string"},
			"description":          "The members of each site, like east: m1+m2. By default, all share one site.",
		},
		"distances": object{
			"type":                 "object",
			"additionalProperties": scalar("A round-trip time."),
			"description":          "The round-trip time between each pair of sites, like east<->west: 40ms.",
		},
		"first_leader": scalar("The member that leads when the timeline starts, like m1. By default, any may."),
		"priorities": object{
			"type":                 "object",
			"additionalProperties": scalar("A leader priority, from -100 to 100."),
			"description":          "The leader priority of members or sites, like m1+m2: 10. Default 0. Stock ignores it.",
		},
		"timeline": timelineSchema(),
		"exclude": object{
			"type": "array",
			"items": object{
				"type":                 "object",
				"properties":           exclude,
				"additionalProperties": variable,
				"minProperties":        1,
			},
			"description": "Combinations to omit. A cell is omitted if it matches all values of an entry.",
		},
		"seeds": object{
			"type": "object",
			"properties": object{
				"first": whole("The first seed. Default 1.", 0, 1<<53),
				"count": whole("Number of trials per cell. Default 100.", 1, maxSeeds),
			},
			"additionalProperties": false,
			"description":          "The seeds of each cell.",
		},
		"warm_up":  timeSchema("The time before the timeline starts. Default 2s."),
		"duration": timeSchema("The length of the timeline. Default 5s."),
		"workload": object{
			"type": "object",
			"properties": object{
				"rate": scalar("Writes per second. Default 100."),
				"size": scalar("Size of each write in bytes. Default 64."),
			},
			"additionalProperties": false,
			"description":          "The client workload.",
		},
		"baseline": object{
			"type":        "string",
			"enum":        TransportNames(),
			"description": "The transport that others are compared with. Default stock.",
		},
		"expect": object{
			"type":     "array",
			"maxItems": maxExpect,
			"items":    object{"type": "string"},
			"description": "Conditions on the results of each cell, which determine the exit status: " +
				"METRIC.STATISTIC <= VALUE, optionally followed by " +
				"\"* baseline\" and \"where DIMENSION = VALUE and ...\". " +
				"The metrics are " + strings.Join(Metrics(), ", ") + ".",
		},
	}
	return object{
		"$schema": "https://json-schema.org/draft/2020-12/schema",
		"title":   "A scenario for raftdv-lab storm and raftdv-lab jepsen", "type": "object",
		"properties": properties, "required": []string{"name"}, "additionalProperties": false,
	}
}

func timelineSchema() object {
	properties := object{}
	for _, key := range stepKeys {
		properties[key.name] = scalar(key.about)
	}

	step := object{
		"type":                 "object",
		"properties":           properties,
		"required":             []string{"fault", "target"},
		"additionalProperties": false,
	}
	return object{"type": "array", "items": step, "maxItems": maxSteps, "description": "The faults to inject."}
}

// scalar returns the schema of a value that is checked once variables have been replaced.
func scalar(about string) object {
	return object{"type": []string{"string", "number"}, "description": about}
}

func oneOrMore(one object) object {
	return object{"oneOf": []any{one, object{"type": "array", "items": one, "minItems": 1, "uniqueItems": true}}}
}

// timePattern matches the unsigned durations that time.ParseDuration accepts.
const timePattern = `^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$`

func timeSchema(about string) object {
	return object{"type": "string", "pattern": timePattern, "description": about}
}

func (d *dimension) schema() object {
	switch {
	case d.names != nil:
		return object{"type": "string", "enum": d.names()}
	case d.intRange != nil:
		return object{"type": "integer", "minimum": d.intRange[0], "maximum": d.intRange[1]}
	case d.floatRange != nil:
		return object{"type": "number", "minimum": d.floatRange[0], "maximum": d.floatRange[1]}
	case d.defaultValue == automatic:
		return object{"type": "string", "pattern": "^" + automatic + "$|" + timePattern}
	case d.duration != nil:
		return object{"type": "string", "pattern": timePattern}
	default:
		return object{"type": "boolean"}
	}
}
