//! Tables of edges, injections and vectors, as people and their tools save them.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use weir_formats::edge_table::EdgeTable;
use weir_formats::matrix_file::{read_b, read_matrix};
use weir_formats::matrix_market::ReadLimits;
use weir_formats::table::TableError;
use weir_formats::{text, vector_table};
use weir_solver::{Edge, Id, Limits};

fn table(text: &str) -> EdgeTable {
    EdgeTable::read(text.as_bytes()).unwrap_or_else(|error| panic!("{text:?}: {error}"))
}

fn edges(table: &EdgeTable) -> Vec<Edge> {
    table.to_network(&[], &[]).unwrap().definition().edges.unwrap()
}

fn line_of(error: &TableError) -> usize {
    match error {
        TableError::Unexpected { line, .. }
        | TableError::Ambiguous { line, .. }
        | TableError::Unsupported { line, .. }
        | TableError::MisnamedColumn { line, .. } => *line,
        TableError::WrongFormat { .. } => panic!("{error}"),
    }
}

#[track_caller]
fn assert_refused(error: Option<TableError>, text: &str, line: usize, cause: &str) {
    let error = error.unwrap_or_else(|| panic!("{text:?} was read"));
    assert!(line_of(&error) == line && error.to_string().contains(cause), "{text:?}: {error}");
}

const NODES: [&str; 6] = ["a", "Süd", "Bus 1", "x, y; z", "7", "Zoë \"B\""];

#[derive(Debug, Clone)]
struct Dialect {
    delimiter: char,
    has_decimal_comma: bool,
    has_groups: bool,
    quotes_all: bool,
    has_empty_rows: bool,
    line_end: &'static str,
    title: &'static str,
    header: [&'static str; 4],
    order: Vec<usize>,
    encoding: &'static str,
}

fn dialects() -> impl Strategy<Value = Dialect> {
    use prop::sample::select;
    let headers = vec![
        ["from", "to", "x", "limit"],
        ["F_BUS", "T_BUS", "BR_X", "RATE_A"],
        ["bus0", "bus1", "x", "s_nom"],
        ["From Bus", "To Bus", "X (p.u.)", "Rating [MW]"],
    ];
    let parts = (
        select(vec![',', ';', '\t']),
        any::<[bool; 4]>(),
        select(vec!["\n", "\r\n", "\r"]),
        select(vec!["", "Feeder 12, north; 2024", "# comment", "sep=;", "From;1 May;To;2 May"]),
        select(headers),
        Just(vec![0, 1, 2, 3]).prop_shuffle(),
        select(vec!["utf-8", "utf-8-bom", "utf-16le", "utf-16be", "windows-1252"]),
    );
    parts.prop_map(|(delimiter, flags, line_end, title, header, order, encoding)| {
        let [has_decimal_comma, has_groups, quotes_all, has_empty_rows] = flags;
        Dialect {
            delimiter,
            has_decimal_comma,
            has_groups,
            quotes_all,
            has_empty_rows,
            line_end,
            title,
            header,
            order,
            encoding,
        }
    })
}

impl Dialect {
    fn number(&self, hundredths: u32) -> String {
        let (mark, separator) = if self.has_decimal_comma { (',', '.') } else { ('.', ',') };
        let mut whole = (hundredths / 100).to_string();
        if self.has_groups && whole.len() > 3 {
            whole.insert(whole.len() - 3, separator);
        }
        format!("{whole}{mark}{:02}", hundredths % 100)
    }

    fn save(&self, rows: impl Iterator<Item = [String; 4]>) -> Vec<u8> {
        let delimiter = self.delimiter.to_string();
        let quote = |cell: &String| {
            let is_quoted = self.quotes_all || cell.contains([self.delimiter, '"']);
            if is_quoted { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell.clone() }
        };
        let mut lines = vec![self.title.to_owned()];
        for row in [self.header.map(str::to_owned)].into_iter().chain(rows) {
            let cells = self.order.iter().map(|&column| quote(&row[column]));
            lines.push(Vec::from_iter(cells).join(&delimiter));
            lines.extend(self.has_empty_rows.then(|| delimiter.repeat(3)));
        }

        let text = lines.join(self.line_end);
        let marked = format!("\u{feff}{text}");
        match self.encoding {
            "utf-8" => text.into_bytes(),
            "utf-8-bom" => marked.into_bytes(),
            "utf-16le" => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            "utf-16be" => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            _ => text.chars().map(|letter| u8::try_from(letter).unwrap()).collect(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_dialect_gives_the_same_network(
        dialect in dialects(),
        rows in prop::collection::vec((0..6_usize, 1..6_usize, 1..500_000_u32, 1..500_000_u32), 1..12),
    ) {
        let ends = |from: usize, step: usize| [NODES[from], NODES[(from + step) % NODES.len()]];
        let file = dialect.save(rows.iter().map(|&(from, step, x, limit)| {
            let [from, to] = ends(from, step).map(str::to_owned);
            [from, to, dialect.number(x), dialect.number(limit)]
        }));

        let table = EdgeTable::read(&file).unwrap();
        let network = table.to_network(&[], &[]).unwrap();
        let edges = network.definition().edges.unwrap();
        prop_assert_eq!(table.warnings.len(), usize::from(dialect.header[0] == "bus0"));
        prop_assert_eq!(edges.len(), rows.len());
        for (edge, &(from, step, x, limit)) in edges.iter().zip(&rows) {
            let name = |end: &Option<Id>| &*table.nodes()[network.unknown(end.as_ref().unwrap()).unwrap()];
            prop_assert_eq!([name(&edge.from), name(&edge.to)], ends(from, step));
            prop_assert_eq!(edge.weight, 1.0 / (f64::from(x) / 100.0));
            prop_assert_eq!(edge.limits, Limits::symmetric(f64::from(limit) / 100.0));
        }
    }
}

#[test]
fn columns_give_the_weights_and_limits_of_a_dc_power_flow() {
    let matpower = "%\tfbus\ttbus\tr\tx\tb\trateA\trateB\tratio\tangle\tstatus\tangmin\tangmax\n\
                    \t1\t2\t0.1\t0.5\t0\t0\t0\t0\t0\t1\t-360\t360;\n\
                    \t1\t2\t0.1\t0\t0\t9\t0\t0\t30\t0\t-360\t360;\n\
                    \t2\t3\t0.1\t-0.5\t0\t9\t0\t0.5\t0\t1\t-360\t360;\n";
    let pandapower = ",name,from_bus,to_bus,length_km,r_ohm_per_km,x_ohm_per_km,max_i_ka,parallel,\
                      type,in_service\n0,,0,1,4.0,0.1,0.25,0.4,2,ol,True\n1,,0,1,4,1,1,1,1,ol,False\n";
    let pypsa = "name,bus0,bus1,type,x,r,s_nom,s_nom_max,s_max_pu,length,num_parallel,x_pu\n\
                 L,a,b,,0.5,0.1,10,inf,0.5,30,2,0\n";
    for (text, expected) in [
        (matpower, &[("0", 2.0, None), ("2", -4.0, Some(9.0))][..]),
        (pandapower, &[("0", 2.0, None)]),
        (pypsa, &[("L", 2.0, Some(5.0))]),
        ("from,to,x,kV\na,b,4,380\nb,c,2,380", &[("0", 0.25, None), ("1", 0.5, None)]),
        ("from,to,X (pu),kV\na,b,4,380\nb,c,2,220", &[("0", 0.25, None), ("1", 0.5, None)]),
        ("from,to,X (Ω),Un [kV]\na,b,4,20\nb,c,2,10", &[("0", 100.0, None), ("1", 50.0, None)]),
        ("from,to,x,x_pu\na,b,4,0.33\nb,c,2,0.166", &[("0", 0.25, None), ("1", 0.5, None)]),
        ("from,to,x,kV\na,b,4,380\nb,c,2,380.0", &[("0", 0.25, None), ("1", 0.5, None)]),
        ("from,to,x_ohm,Voltage (V)\na,b,4,20", &[("0", 100.0, None)]),
        ("from,to,x,limit\na,b,4,inf\nb,c,2,NaN", &[("0", 0.25, None), ("1", 0.5, None)]),
        (
            "from,to,x,ST,state,phase\na,b,4,1,Ohio,A\nb,c,2,1,Utah,0",
            &[("0", 0.25, None), ("1", 0.5, None)],
        ),
        ("from,to,resistance,x0,y0\na,b,4,1,2", &[("0", 0.25, None)]),
        ("from,to,x\na,#1,4\n#1,b,2", &[("0", 0.25, None), ("1", 0.5, None)]),
        ("from,to,x,note\na,b,4,\"new, 2 km\nof cable\"", &[("0", 0.25, None)]),
        ("from,to,x,Rating MW,X/R ratio\na,b,4,7,12", &[("0", 0.25, Some(7.0))]),
        ("from,to,x_ohm,kV_nom,Voltage (pu),\na,b,4,20,0.9,", &[("0", 100.0, None)]),
        ("from,to,resistance,reactance\na,b,1,4", &[("0", 0.25, None)]),
        ("from,to,weight,x,y,source,ratio\na,b,2,10,5,map,3", &[("0", 2.0, None)]),
        (
            "from,to,ohm,limit,rating\na,b,1,2,3\nb,c,1\n",
            &[("0", 1.0, Some(2.0)), ("1", 1.0, None)],
        ),
        ("from,to,weight\n#1,b,1.250\n# note, see above\n", &[("0", 1.25, None)]),
        ("from;to;weight\na;b;1.250\nb;c;0,5", &[("0", 1250.0, None), ("1", 0.5, None)]),
    ] {
        let edges = edges(&table(text));
        let found = edges.iter().map(|edge| (&*edge.name, edge.weight, edge.limits.max));
        assert_eq!(Vec::from_iter(found), expected, "{text}");
    }
    assert_eq!(table("from,to,R,X\na,b,1,2").used_columns, "`from`, `to`, `X`");
}

/// The flows are those of `lpf()` in PyPSA, for 100 MW from `a` to `d`. The tables have a part of the
/// columns that it writes.
#[test]
fn grid_with_two_voltage_levels_has_the_flows_of_pypsa() {
    let branches =
        "component,name,bus0,bus1,phase_shift,phase_shift_max,s_nom,tap_ratio,v_nom,x,x_pu
        Line,L1,a,b,,,500,,380,30,0.0002077562326869806
        Line,L2,c,d,,,300,,220,20,0.00041322314049586776
        Transformer,T1,a,c,0,0,400,1,,0.1,0.00025
        Transformer,T2,b,d,0,0,200,1.05,,0.12,0.0006";
    // The transformers are in ohms at 380 kV.
    let ohms = "from,to,x_ohm,voltage\na,b,30,380\nc,d,20,220\na,c,36.1,380\nb,d,90.972,380";
    for text in [branches, ohms] {
        let edges = edges(&table(text));
        let path =
            |[first, second]: [usize; 2]| 1.0 / edges[first].weight + 1.0 / edges[second].weight;
        let flow_of_l1 = 100.0 * path([2, 1]) / (path([0, 3]) + path([2, 1]));
        assert!((flow_of_l1 - 44.186_026).abs() < 1e-6, "{text}: {flow_of_l1}");
        let angle_of_b = -flow_of_l1 / edges[0].weight;
        assert!((angle_of_b + 0.009_18).abs() < 1e-6, "{text}: {angle_of_b}");
    }
}

#[test]
fn unclear_table_is_refused_with_its_line_and_cause() {
    for (text, line, cause) in [
        ("title\nstart,end,ohm\na,b,3\n", 2, "`start`, `end`"),
        ("from,to,ohm\na,b,0\n", 2, "a resistance above 0"),
        ("from,to,ohm\r\na,b,1\r\n\r\n\"b\r\nc\",d,2\r\nc,g,n/a\r\n", 6, "`n/a`"),
        ("from,to,ohm\ra,,1\r", 2, "two nodes"),
        ("from,to,ohm\na,b,\"1,200\"\n", 2, "1.200 or 1200"),
        ("from;to;ohm\na;b;1.200\n", 2, "1.200 or 1200"),
        ("from;to;ohm\na;b;1.5\nb;c;2,5\n", 3, "one decimal mark"),
        ("from,to,ohm\na,b,2,5\n", 2, "3 fields"),
        ("from,to,ohm,limit\na,b,2,\nb,c,2,5,\n", 3, "4 fields"),
        ("from,to,ohm,note\na,b,2,\"old\nb,c,2,new\n", 2, "closing quote"),
        ("from,to,ohm,max\na,b,1,high\n", 2, "`high`"),
        ("from,to,ohm,max,limit\na,b,1,2,2\n", 2, "no `limit`"),
        ("from,to,ohm,weight\na,b,1,2\n", 1, "`ohm` and `weight`"),
        ("from,to,x,y\na,b,1,2\n", 1, "coordinate"),
        ("from,to,r,X (mOhm)\na,b,1,2\n", 1, "`X (mOhm)`"),
        ("from,to,x_ohm_per_km\na,b,1\n", 1, "`length_km`"),
        ("from,to,x,status\na,b,1,planned\n", 2, "`planned`"),
        ("from,to,x,Tap (%)\na,b,1,2\n", 1, "`Tap (%)`"),
        ("from,to,x\n#1,b,n/a\n", 2, "`n/a`"),
        ("from,to,x,tap_pos\na,b,1,2\n", 1, "`tap_pos`"),
        ("from,to,x,shift\na,b,1,0\nb,c,1,5\n", 3, "`offset`"),
        ("from,to,x,circuits\na,b,1,2\n", 2, "`parallel`"),
        ("bus0,bus1,x,type\na,b,1,Al/St\n", 2, "standard type"),
        ("bus0,bus1,x,s_nom,tap_ratio\na,b,1,9,1\n", 1, "transformer"),
        ("component,bus0,bus1,x,s_nom\nTransformer,a,b,1,9\n", 1, "transformer"),
        ("bus0,bus1,x,s_nom,model,x_pu,x_pu_eff\na,b,1,9,t,0,0\n", 2, "calculate_dependent"),
        ("bus0,bus1,x,s_nom,x_pu\na,b,1,4,0.25\na,b,1,2,0.5\n", 3, "than in line 2"),
        ("from,to,x,kV\na,b,1,380\nb,c,1,220\n", 3, "`220` differs from `380`"),
        ("from,to,x_ohm,from_kv,to_kv\na,b,1,380,220\n", 2, "`220` differs from `380`"),
        ("from,to,x_ohm,voltage\na,b,1,380\nb,c,1,\n", 3, "an empty cell in the column `voltage`"),
        ("bus0,bus1,x,r,carrier\na,b,1,2,DC\n", 2, "DC line"),
        ("from,to,x,ST\na,b,1,1\na,b,1,0\n", 3, "`ST`"),
        ("from,to,ohm,state\na,b,1,closed\na,b,1,open\n", 3, "`state`"),
        ("from,to,x,Phase Shift Angle\na,b,1,-30°\n", 2, "radians"),
        ("from,to,x,Angle (rad)\na,b,1,0.1\n", 2, "radians"),
        ("from,to,x,turnsRatio\na,b,1,1.05\n", 2, "`tap`"),
        ("from,to,x,No. of circuits\na,b,1,2\n", 2, "`parallel`"),
        ("from,to,x,Lim MVA A\na,b,1,2\n", 1, "`limit`"),
        ("from,to,Resistance,X (%)\na,b,1,10\n", 1, "`X (%)`"),
        ("from,to,R,Line X\na,b,1,10\n", 1, "`Line X`"),
        ("from,to,x,Rating (A)\na,b,1,2000\n", 1, "√3"),
        ("from,to,ohm,Offset (deg)\na,b,1,10\n", 1, "a current or a power"),
        ("from,to,Weight (ohm)\na,b,2\n", 1, "a conductance"),
        ("from,to,x,min (MW),max (pu)\na,b,1,1,2\n", 1, "different units"),
        ("from,to,x,limit\na,b,1,-1\n", 2, "0 or more"),
        ("name,from,to,x\nL1,a,b,1\n# L2,a,b,1\n", 3, "a comment or an edge"),
        ("from,to,x\na,b,1\n#a,b,1\n", 3, "a comment or an edge"),
        ("from,to,x,note\na,b,1,\"\na,b,1,\na,b,1,\"\n", 2, "stray quotes"),
        ("name,from,to,x\n\"L1,a,b,1\n\"L2,a,b,1\n", 2, "stray quotes"),
        ("from,to,x\na,b,1\nb,#N/A,1\n", 3, "`#N/A`"),
        ("from,to,x\nnan,b,1\n", 2, "`nan`"),
        ("\"Grid\nfrom,to,x\na,b,1\n", 1, "closing quote"),
        ("from,to,x\n", 1, "rows below"),
        ("from,to,x,Rating (kA)\na,b,1,2\n", 1, "√3"),
        ("from,to,x,Current Limit\na,b,1,2\n", 1, "the unit of the injections"),
        ("from,to,x,Max MVA\na,b,1,2\n", 1, "one direction"),
        ("from,to,x,Max Flow\na,b,1,2\n", 1, "one direction"),
        ("from,to,x_ohm,Voltage drop (kV)\na,b,1,1\na,b,1,2\n", 3, "no nominal voltage"),
        ("from,to,x,switch\na,b,1,open\na,b,3\n", 2, "`switch`"),
        ("from,to,ohm\n1,2.0,1\n2,3.0,1\n", 3, "`2` (line 3) and `2.0` (line 2)"),
    ] {
        assert_refused(EdgeTable::read(text.as_bytes()).err(), text, line, cause);
    }
}

#[test]
fn invalid_network_is_refused() {
    let names = |names: &[&str]| Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
    for (text, grounds, expected) in [
        ("from,to,ohm\nbattery,a,1\n", &["batery"][..], "did you mean `battery`"),
        ("from,to,ohm\na,b,1\n", &["a"], "is grounded"),
        ("from,to,ohm\na,b,1\n", &["a", "b"], "every node"),
        ("from,to,ohm,name\na,b,1,L\nb,c,1,L\n", &[], "line 3: expected a unique name"),
        ("from,to,ohm,min,max\n\na,b,1,2,1\n", &[], "line 3: "),
    ] {
        let error = table(text).to_network(&names(grounds), &[("a".to_owned(), 1.0)]).unwrap_err();
        assert!(error.to_string().contains(expected), "{text:?}: {error}");
    }
}

#[test]
fn spellings_of_a_node_are_merged_and_lookalikes_are_reported() {
    let counts = |one: &str, other: &str| {
        let table = table(&format!("from,to,ohm\na,{one},2\n{other},g,4\n"));
        (table.nodes().len(), table.warnings.len())
    };
    for (one, other) in [("Süd", "Su\u{308}d"), ("B  1", "B\u{a0}1"), (" \"b\"", "b\u{200b}")] {
        assert_eq!(counts(one, other), (3, 0), "{one}");
    }
    for (one, other) in
        [("007", "7"), ("Mill", "mill"), ("B 1", "B1"), ("c", "\u{441}"), ("B-1", "B–1")]
    {
        assert_eq!(counts(one, other), (4, 1), "{one}");
    }
    assert_eq!(counts("l1", "11"), (4, 0));
}

#[test]
fn injections_are_read_with_their_signs() {
    let table = table("from,to,ohm\n1,b,1\nb,g,1\n");
    let read = |text: &str| table.read_injections(text.as_bytes(), &["g".to_owned()]);
    for text in [
        "1,2\nb,-1.5\n",
        "Monday\n\nNode;Injection (MW)\n1;2\nb;-1,5\ng;-0,5\n",
        "id,bus_id,load,out_of_service,Load Mvar\n7,1,-2,0,3\n1,b,1.5,0,3\n9,b,5,1,3\n",
        "bus,Load MW,Peak Load (MW)\n1,-2,3\nb,1.5,3\n",
        "bus,load,sign\n1,-2,-1.0\nb,1.5,-1.0\n",
        "bus,generation,sign,p_nom\n1,2,1,200\nb,-1.5,1,200\n",
        "bus\tPg\tPd\tstatus\n1\t3\t1\t1\nb\t\t1.5\t1\nb\t9\t0\t0\n",
    ] {
        let expected = [("1".to_owned(), 2.0), ("b".to_owned(), -1.5)];
        assert_eq!(read(text).unwrap().injections, expected, "{text}");
    }
    for (text, line, cause) in [
        ("bus,p_mw\nb,1\n", 1, "`load`"),
        ("node,load\nb,1\nc,1\n", 3, "`c`"),
        ("node,load\n", 1, "rows below"),
        ("node,load\nb,\n", 2, "empty"),
        ("node,load\n1.0,2\n", 2, "did you mean `1`"),
        ("bus,injection,sign\nb,30,-1\n", 2, "`sign`"),
        ("bus,load,p_set\nb,1,30\n", 2, "`p_set`"),
        ("Load,bus,injection\n1,b,30\n", 1, "their names"),
        ("bus,Gen,Load\n1,0,2\nb,30,2\n", 3, "`Gen`"),
        ("bus,load,scaling\nb,30,0.5\n", 2, "`scaling`"),
        ("bus,Pg (MW),Pd (pu)\nb,100,0.3\n", 1, "different units"),
        ("Substation,MW Load\nb,1\n", 1, "`Substation`, `MW Load`"),
    ] {
        assert_refused(read(text).err(), text, line, cause);
    }
}

#[test]
fn written_potentials_are_read_back() {
    let table = table("from,to,ohm\n=a,'=a,1\n'b,c;d,1\n");
    let values = [1.125, -2.0, 1e-300, 4.0];
    let mut file = vec![];
    let rows = table.nodes().iter().zip(values).rev();
    vector_table::write(&mut file, ["node", "potential"], rows).unwrap();
    assert_eq!(table.read_potentials(&file, table.nodes()).unwrap().unwrap(), values);
}

#[test]
fn vector_is_read_from_any_layout() {
    for text in [
        "Loads, 2024 draft\n\nload\n1.5\n2\n",
        "1,5\r\n2\r\n",
        "load\n1,5\n2,0\n",
        "\"1.5\"\n\"2\"\n",
        "1.500\n2\n",
        "1.5 2\n",
        "1.5, 2",
        "1,5;2",
        ",load\n0,1.5\n1,2\n",
        ",0\n0,1.5\n1,2\n",
        "unknown,x\n1,2\n0,1.5\n",
        "1  1.5\n2  2\n",
        "bus;load\nBus 1;1,5\nBus 2;2\n;\n",
        "1.5,\n2,\n",
    ] {
        assert_eq!(vector_table::read(text.as_bytes(), 2), Ok(vec![1.5, 2.0]), "{text:?}");
    }
    for (text, line, cause) in [
        ("0,5\n1,25\n", 1, "add a header"),
        ("1,500\n2\n", 1, "1.500 or 1500"),
        ("i,b\n0,1.5\n2,2\n", 3, "each index once"),
        ("i,b\n0,1.5\n1,\n", 3, "every row"),
        ("i,b\n0,\n1,\n", 2, "an empty cell"),
        ("i,b,note\n0,1,a\n1,2,b\n", 1, "a column of numbers"),
        ("Year,2026\nindex,b\n0,5\n1,6\n", 2, "a finite number"),
        ("1,200\n2,300\n", 1, "add a header"),
        ("b\n1\n#N/A\n2\n", 3, "a finite number"),
        ("n/a\n1\n2\n", 1, "a finite number"),
        ("nan\n1\n2\n", 1, "a finite number"),
        ("1;2\n3;4\n", 2, "each index once"),
    ] {
        assert_refused(vector_table::read(text.as_bytes(), 2).err(), text, line, cause);
    }
}

#[test]
fn workbook_gets_a_hint() {
    for file in [&b"PK\x03\x04\0\0xl/workbook.xml"[..], b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1\0"] {
        for message in [
            EdgeTable::read(file).unwrap_err().to_string(),
            read_b(file, 1).unwrap_err().to_string(),
            read_matrix(file, ReadLimits::default()).unwrap_err().to_string(),
        ] {
            assert!(message.contains("save the sheet as CSV"), "{message}");
        }
    }
}

#[test]
fn short_windows_1252_text_is_decoded() {
    for word in ["Süd", "Åre", "École", "Peña", "Ærø", "São", "Straße", "µ", "5 °C", "Città"]
    {
        let text = format!("from,to,ohm\na,{word},2\n");
        let bytes = Vec::from_iter(text.chars().map(|letter| u8::try_from(letter).unwrap()));
        assert_eq!(text::decode(&bytes), text);
    }
}

#[test]
fn encoding_is_detected_after_any_amount_of_ascii_and_must_not_change() {
    let rows = "a,b,1\n".repeat(12_000);
    let file = |first: &[u8], last: &[u8]| [b"from,to,x\n", first, rows.as_bytes(), last].concat();
    let [utf8, windows_1252] = ["a,Süd,1\n".as_bytes(), b"a,S\xfcd,1\n"];

    for last in [utf8, windows_1252] {
        assert_eq!(EdgeTable::read(&file(b"", last)).unwrap().nodes(), ["a", "b", "Süd"]);
    }
    assert_refused(EdgeTable::read(&file(utf8, windows_1252)).err(), "", 12_003, "encoding");
}

#[test]
fn injections_must_have_the_unit_of_the_limits() {
    let table = table("from,to,x,Rating (MVA)\na,b,1,5\n");
    let read = |text: &str| table.read_injections(text.as_bytes(), &[]);
    assert!(read("bus,Load (MW)\na,1\n").is_ok());
    assert_refused(read("bus,Load (pu)\na,1\n").err(), "", 1, "`Rating (MVA)` and `Load (pu)`");
}

#[test]
fn table_that_can_leave_out_a_part_of_the_grid_causes_a_warning() {
    for (text, cause) in [
        ("from,to,x,max\na,b,1,5\n", "one direction"),
        ("std_type,from_bus,to_bus,length_km,x_ohm_per_km\n,0,1,2,0.1\n", "switches"),
        ("bus0,bus1,x,s_nom\na,b,1,5\n", "transformers"),
    ] {
        assert!(table(text).warnings.last().unwrap().contains(cause), "{text}");
    }
}
