//! JSON number tokens and their correctly rounded conversion.

/// A number token that conforms to RFC 8259 §6.
#[derive(Debug, Clone, Copy)]
pub struct NumberToken<'a> {
    text: &'a str,
    negative: bool,
    /// The first 19 significant digits. Used only if `exact` is set.
    mantissa: u64,
    /// Power of ten that scales `mantissa`.
    exponent: i64,
    /// Whether `mantissa` holds every significant digit of the parsed JSON number, so that none was
    /// dropped.
    exact: bool,
}

/// The powers of ten that `f64` represents exactly.
const EXACT_POWERS: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16,
    1e17, 1e18, 1e19, 1e20, 1e21, 1e22,
];

impl<'a> NumberToken<'a> {
    /// Parses the number at the start of `text`, or returns `None` if there is none. Linear in the
    /// length of the token.
    pub fn parse_prefix(text: &'a str) -> Option<Self> {
        let bytes = text.as_bytes();
        let digit = |pos: usize| bytes.get(pos).is_some_and(u8::is_ascii_digit);
        let negative = bytes.first() == Some(&b'-');
        let mut pos = usize::from(negative);
        if !digit(pos) || (bytes[pos] == b'0' && digit(pos + 1)) {
            return None;
        }
        let mut digits = Digits::default();
        pos = digits.take(bytes, pos);
        let mut exponent = digits.dropped;
        if bytes.get(pos) == Some(&b'.') {
            if !digit(pos + 1) {
                return None;
            }
            let end = digits.take(bytes, pos + 1);
            exponent = digits.dropped - (end - pos - 1) as i64;
            pos = end;
        }
        if matches!(bytes.get(pos), Some(b'e' | b'E')) {
            let (explicit_exponent, end) = parse_exponent(bytes, pos + 1)?;
            exponent += explicit_exponent;
            pos = end;
        }
        let exact = digits.dropped == 0;
        Some(Self { text: &text[..pos], negative, mantissa: digits.mantissa, exponent, exact })
    }

    pub fn text(&self) -> &'a str {
        self.text
    }

    /// Returns the nearest `f64` (ties to even), or an infinity on overflow.
    pub fn to_f64(self) -> f64 {
        // Clinger's fast path: multiplying or dividing an integer up to 2^53 by an exact power of
        // ten rounds only once.
        let power = self.exponent.unsigned_abs() as usize;
        if self.exact && self.mantissa <= 1 << 53 && power < EXACT_POWERS.len() {
            let mantissa = self.mantissa as f64;
            let scaled = if self.exponent < 0 {
                mantissa / EXACT_POWERS[power]
            } else {
                mantissa * EXACT_POWERS[power]
            };
            return if self.negative { -scaled } else { scaled };
        }
        self.text.parse().expect("every JSON number is a valid f64 literal")
    }

    /// Returns the value if it is an integer from 0 to 2^64 − 1. Fraction and exponent notation,
    /// such as `2.0` or `1e3`, is accepted up to 2^53.
    pub fn to_u64(self) -> Option<u64> {
        if self.exact && self.exponent == 0 {
            return (!self.negative || self.mantissa == 0).then_some(self.mantissa);
        }
        if let Ok(value) = self.text.parse() {
            return Some(value);
        }
        let value = self.to_f64();
        // Above 2^53, rounding could hide a fractional part.
        let is_integer = (0.0..=9_007_199_254_740_992.0).contains(&value) && value.fract() == 0.0;
        is_integer.then_some(value as u64)
    }
}

#[derive(Default)]
struct Digits {
    mantissa: u64,
    significant: u32,
    /// Number of significant digits beyond the 19th.
    dropped: i64,
}

impl Digits {
    /// Consumes the run of digits at `pos` and returns the position after it.
    fn take(&mut self, bytes: &[u8], mut pos: usize) -> usize {
        while let Some(digit) = bytes.get(pos).filter(|byte| byte.is_ascii_digit()) {
            if self.significant < 19 {
                self.mantissa = self.mantissa * 10 + u64::from(digit - b'0');
                // Leading zeros are not significant.
                self.significant += u32::from(self.mantissa != 0);
            } else {
                self.dropped += 1;
            }
            pos += 1;
        }
        pos
    }
}

/// Parses the exponent at `pos`, saturating far outside the range of `f64`. Returns it with the
/// position after it.
fn parse_exponent(bytes: &[u8], mut pos: usize) -> Option<(i64, usize)> {
    let negative = bytes.get(pos) == Some(&b'-');
    pos += usize::from(matches!(bytes.get(pos), Some(b'-' | b'+')));
    let start = pos;
    let mut value = 0_i64;
    while let Some(digit) = bytes.get(pos).filter(|byte| byte.is_ascii_digit()) {
        value = (value * 10 + i64::from(digit - b'0')).min(100_000_000);
        pos += 1;
    }
    (pos > start).then_some((if negative { -value } else { value }, pos))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str) -> Option<f64> {
        let token = NumberToken::parse_prefix(text)?;
        assert_eq!(token.text(), text, "the token must span the whole input");
        Some(token.to_f64())
    }

    #[test]
    fn edge_cases_round_like_std() {
        for text in [
            "0",
            "-0",
            "-0.0",
            "1",
            "9007199254740993",
            "9007199254740992",
            "1e22",
            "1e23",
            "123456789012345678901234567890",
            "0.1",
            "2.2250738585072011e-308",
            "5e-324",
            "1.7976931348623157e308",
            "1e309",
            "-1e309",
            "1e-400",
            "0.000000000000000000000000001",
            "8.41e+21",
            "9.007199254740991e15",
            "100000000000000000000000000000000000e-30",
            "0e999999999999999999999",
            "1E5",
            "3.0e+2",
        ] {
            let expected: f64 = text.parse().unwrap();
            assert_eq!(parse(text).map(f64::to_bits), Some(expected.to_bits()), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_number_syntax() {
        for text in ["", "-", "+1", ".5", "01", "-01", "1.", "1.e5", "1e", "1e+", "NaN", "Infinity"]
        {
            assert!(
                NumberToken::parse_prefix(text).is_none_or(|token| token.text() != text),
                "{text}"
            );
        }
    }

    #[test]
    fn integers_parse_in_any_notation() {
        let integer = |text: &str| NumberToken::parse_prefix(text).unwrap().to_u64();
        assert_eq!(integer("4294967295"), Some(4_294_967_295));
        assert_eq!(integer("18446744073709551615"), Some(u64::MAX));
        assert_eq!(integer("18446744073709551616"), None);
        assert_eq!(integer("2.0"), Some(2));
        assert_eq!(integer("1e3"), Some(1_000));
        assert_eq!(integer("-0"), Some(0));
        assert_eq!(integer("-1"), None);
        assert_eq!(integer("1.5"), None);
    }

    proptest! {
        #[test]
        fn shortest_representation_round_trips(bits in any::<u64>()) {
            let value = f64::from_bits(bits);
            prop_assume!(value.is_finite());
            let text = zmij::Buffer::new().format_finite(value).to_owned();
            prop_assert_eq!(parse(&text).map(f64::to_bits), Some(bits));
        }

        #[test]
        fn values_match_std_parser(
            text in "-?(0|[1-9][0-9]{0,25})(\\.[0-9]{1,25})?([eE][-+]?[0-9]{1,3})?"
        ) {
            let expected: f64 = text.parse().unwrap();
            prop_assert_eq!(parse(&text).map(f64::to_bits), Some(expected.to_bits()));
        }
    }
}
