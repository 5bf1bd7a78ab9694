//! Defines enums that decode a value of a newer server as `Unknown`.

macro_rules! open_enum {
    (#[doc = $about:literal] $name:ident { $(#[doc = $doc:literal] $variant:ident = $text:literal,)+ }) => {
        #[doc = $about]
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
        #[serde(from = "String", into = "String")]
        #[non_exhaustive]
        pub enum $name {
            $(#[doc = $doc] $variant,)+
            /// A value that this version does not know. The server rejects it in a request.
            Unknown(String),
        }

        impl $name {
            /// The known values, as they appear in JSON.
            pub const NAMES: &'static [&'static str] = &[$($text),+];

            /// Returns the value as it appears in JSON.
            #[must_use]
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Unknown(text) => text,
                }
            }
        }

        /// Accepts only the known values.
        impl std::str::FromStr for $name {
            type Err = $crate::access::UnknownValue;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                match text {
                    $($text => Ok(Self::$variant),)+
                    _ => Err($crate::access::UnknownValue { value: text.to_owned(), expected: Self::NAMES }),
                }
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                text.parse().unwrap_or(Self::Unknown(text))
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.as_str().to_owned()
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        /// The default is the empty `Unknown`, which the server rejects.
        impl Default for $name {
            fn default() -> Self {
                Self::Unknown(String::new())
            }
        }

        #[cfg(feature = "schema")]
        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
                utoipa::openapi::schema::ObjectBuilder::new()
                    .schema_type(utoipa::openapi::schema::Type::String)
                    .description(Some($about.trim()))
                    .enum_values(Some(Self::NAMES.iter().copied()))
                    .into()
            }
        }

        #[cfg(feature = "schema")]
        impl utoipa::ToSchema for $name {}
    };
}

pub(crate) use open_enum;
