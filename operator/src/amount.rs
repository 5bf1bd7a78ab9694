//! Parses Kubernetes quantities for comparison: `1Gi` is more than `1G`, and equals `1024Mi`.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// The value of a quantity, in billionths, the unit of the smallest suffix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Amount(i128);

/// The value 1.
const ONE: i128 = 1_000_000_000;

impl Amount {
    pub const ZERO: Self = Self(0);

    /// Returns this many mebibytes.
    #[must_use]
    pub const fn mebibytes(number: u16) -> Self {
        Self((number as i128 * ONE) << 20)
    }

    /// Parses a quantity. Returns `None` if it is invalid.
    #[must_use]
    pub fn of(quantity: &Quantity) -> Option<Self> {
        let text = quantity.0.as_str();
        let is_of_number = |c: char| c.is_ascii_digit() || matches!(c, '.' | '+' | '-');
        let (number, suffix) = text.split_at(text.find(|c: char| !is_of_number(c)).unwrap_or(text.len()));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
        let decimals = u32::try_from(fraction.len()).ok()?;
        Some(Self(digits.checked_mul(billionths(suffix)?)? / 10_i128.checked_pow(decimals)?))
    }
}

/// Returns the multiplier of a suffix, in billionths.
fn billionths(suffix: &str) -> Option<i128> {
    Some(match suffix {
        "n" => 1,
        "u" => 1_000,
        "m" => 1_000_000,
        "" => ONE,
        "k" => ONE * 1_000,
        "M" => ONE * 1_000_000,
        "G" => ONE * 1_000_000_000,
        "T" => ONE * 1_000_000_000_000,
        "P" => ONE * 1_000_000_000_000_000,
        "E" => ONE * 1_000_000_000_000_000_000,
        "Ki" => ONE << 10,
        "Mi" => ONE << 20,
        "Gi" => ONE << 30,
        "Ti" => ONE << 40,
        "Pi" => ONE << 50,
        "Ei" => ONE << 60,
        exponent => {
            let exponent: i32 = exponent.strip_prefix(['e', 'E'])?.parse().ok()?;
            10_i128.checked_pow(u32::try_from(exponent.checked_add(9)?).ok()?)?
        }
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

    use super::Amount;

    fn amount(text: &str) -> Option<Amount> {
        Amount::of(&Quantity(text.to_owned()))
    }

    #[test]
    fn amounts_compare_by_value() {
        let rising = [
            "-1", "0", "1n", "1u", "250m", "0.5", "1", "1k", "1Ki", "1M", "1Mi", "1G", "1Gi", "1.5Gi", "1E",
            "1Ei",
        ];
        for pair in rising.windows(2) {
            assert!(amount(pair[0]).unwrap() < amount(pair[1]).unwrap(), "{pair:?}");
        }
    }

    #[test]
    fn an_amount_can_be_written_in_several_ways() {
        for same in [
            ["1Gi", "1024Mi"],
            ["1.5Gi", "1536Mi"],
            ["500m", "0.5"],
            ["500m", ".5"],
            ["1", "+1."],
            ["2e3", "2k"],
            ["2E3", "2k"],
            ["5e-1", "500m"],
        ] {
            assert_eq!(amount(same[0]).unwrap(), amount(same[1]).unwrap(), "{same:?}");
        }
        assert_eq!(amount("256Mi"), Some(Amount::mebibytes(256)));
        assert_eq!(amount("0Gi"), Some(Amount::ZERO));
    }

    #[test]
    fn an_invalid_quantity_is_none() {
        let too_large = "9".repeat(40);
        for text in [
            "",
            "Gi",
            ".",
            "1 Gi",
            "1gi",
            "1GB",
            "1-2",
            "1.5.2",
            "1.-5",
            "1e",
            "1e1.5",
            "ten",
            too_large.as_str(),
        ] {
            assert_eq!(amount(text), None, "{text:?}");
        }
    }
}
