// The type of dashboards/grafana.json, assembled from Grafana's schema. The schema of a dashboard
// accepts any `options` and `custom` fields, so each panel type is combined with its own schema.
import type * as grafana from '@grafana/schema';
import type * as stat from '@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen';
import type * as timeseries from '@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen';

/** `T` as it is written in JSON, with string literals in place of string enums. */
type Json<T> = T extends string ? `${T}` : T extends object ? { [Key in keyof T]: Json<T[Key]> } : T;

/** The package has no schema for Prometheus queries, so this lists the fields in use. */
interface Query extends grafana.DataQuery {
  expr: string;
  legendFormat: string;
  instant?: boolean;
}

interface Panel<Type, Options, Custom> extends Omit<grafana.Panel, 'type' | 'options' | 'fieldConfig' | 'targets'> {
  type: Type;
  description: string;
  /** Grafana supplies defaults for the omitted options. */
  options: Partial<Options>;
  fieldConfig: Omit<grafana.FieldConfigSource, 'defaults'> & {
    defaults: Omit<grafana.FieldConfig, 'custom'> & { custom?: Custom };
  };
  targets: Query[];
}

export type Dashboard = Json<
  Omit<grafana.Dashboard, 'panels'> & {
    panels: Array<
      | grafana.RowPanel
      | Panel<'stat', stat.Options, never>
      | Panel<'timeseries', timeseries.Options, timeseries.FieldConfig>
    >;
  }
>;
